//go:build !linux

package disk

import "os"

// StartWriting does nothing on this system: an fsync does all the work.
func StartWriting(*os.File, int64, int64) error { return nil }

// AwaitWriting does nothing on this system.
func AwaitWriting(*os.File, int64, int64) error { return nil }

// RenameInMemory is os.Rename on this system.
func RenameInMemory(from, to string) error { return os.Rename(from, to) }
