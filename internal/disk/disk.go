// Package disk writes files safely, and has other operations on files and folders that the standard library lacks. It
// works on all platforms of the command: Linux, macOS and Windows.
package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// IgnoreMissing returns err, or nil if err means that a file does not exist.
func IgnoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Remove removes a file or an empty folder, if it exists.
func Remove(name string) error { return IgnoreMissing(os.Remove(name)) }

// RemoveTree removes dir and everything in it. os.RemoveAll fails if a folder is read-only.
func RemoveTree(dir string) error {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if err := os.Chmod(path, 0o700); !CannotChmod(err) {
			return err
		}
		return nil // RemoveAll fails if it matters
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(dir)
}

// MakePrivate creates the folder dir, which only this user can write to. If dir exists, MakePrivate returns an error
// unless dir belongs to this user alone. In a shared folder such as /tmp, somebody else could have created it.
func MakePrivate(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Lstat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return MakePrivate(dir) // somebody has just removed it
	}
	if err != nil {
		return err
	}
	if !info.IsDir() || !isPrivate(info) {
		return fmt.Errorf("%s is there and belongs to somebody else: remove it, or choose another place", dir)
	}
	return nil
}

// MakeTree creates dir and its parents, as os.MkdirAll does. It returns how many folders it created, for RemoveMade.
func MakeTree(dir string) (made int, err error) {
	for at := filepath.Clean(dir); ; at = filepath.Dir(at) {
		if _, err := os.Stat(at); err == nil {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		made++
	}
	return made, os.MkdirAll(dir, 0o755)
}

// RemoveMade removes dir and its parents that MakeTree has created. made is the number of folders that MakeTree
// returned. RemoveMade stops at the first folder that is not empty, or is a mount point.
func RemoveMade(dir string, made int) {
	for at := filepath.Clean(dir); made > 0 && os.Remove(at) == nil; at = filepath.Dir(at) {
		made--
	}
}

// BytesBelow returns the total size of the files below dir.
func BytesBelow(dir string) (sum int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			sum += info.Size()
		}
		return err
	})
	return sum, err
}
