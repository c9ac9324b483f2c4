//go:build linux

// Package components has the commands that run Shoal's five components: controller, registry,
// tracker, mirror and peer. Each parses its flags, and connects the parts. Package main calls it.
//
// The file with a component's name has its main flags, and the order in which its parts start.
// Each other file with that prefix has the flags of one feature, or a subcommand.
package components
