// Package cli has what the commands of shoal share. It checks their arguments, adds -o json,
// parses common flags, and names the release of the program.
package cli
