// Package cli has what the commands of shoal share: their manners for arguments and output, the
// values of flags that several of them have, and the release that they report.
package cli
