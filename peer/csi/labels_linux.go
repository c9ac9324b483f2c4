package csi

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

const labelAttribute = "security.selinux"

// hasSELinux reports whether the kernel has loaded a policy. /sys/fs/selinux cannot tell, because containers lack it.
func hasSELinux() bool {
	filesystems, _ := os.ReadFile("/proc/filesystems")
	context, _ := os.ReadFile("/proc/self/attr/current") // without a policy, it is "kernel"
	return strings.Contains(string(filesystems), "selinuxfs") && strings.Count(string(context), ":") >= 2
}

// labelFolders labels the folders of the store, but no files.
func (l *Labels) labelFolders() error {
	if !hasSELinux() {
		return nil
	}
	return labelTrees(l.Folders, func(_ string, e fs.DirEntry) (bool, error) { return e.IsDir(), nil })
}

// labelModels labels everything in the folders of models, except for the files of others.
func (l *Labels) labelModels(dirs []string) error {
	if !hasSELinux() {
		return nil
	}
	var foreign map[inode]string
	return labelTrees(dirs, func(path string, e fs.DirEntry) (bool, error) {
		if !e.Type().IsRegular() {
			return true, nil
		}
		if foreign == nil {
			foreign = linkedFiles(l.Foreign)
		}
		id, _, err := inodeOf(path)
		if other := foreign[id]; other != "" {
			return false, fmt.Errorf("the file %s of another program keeps its label %s", other, labelOf(path))
		}
		return true, err
	})
}

// labelTrees labels the entries below the folders that lack the label, if `wanted` agrees. It continues after an error,
// and returns the first one.
func labelTrees(dirs []string, wanted func(path string, e fs.DirEntry) (bool, error)) error {
	return withoutUnknownLabels(func() (first error) {
		visit := func(path string, e fs.DirEntry, err error) error {
			if err == nil && labelOf(path) != containerLabel {
				var ok bool
				if ok, err = wanted(path, e); ok && err == nil {
					err = setLabel(path)
				}
			}
			if errors.Is(err, errOtherPolicy) {
				return err
			}
			if !errors.Is(err, fs.ErrNotExist) { // the store removes files meanwhile
				first = cmp.Or(first, err)
			}
			return nil
		}
		for _, dir := range dirs {
			if err := filepath.WalkDir(dir, visit); err != nil {
				return err
			}
		}
		return first
	})
}

// withoutUnknownLabels runs f on a thread without CAP_MAC_ADMIN. With it, the kernel would accept a label that the policy
// does not have, and no container could read the file any more.
func withoutUnknownLabels(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
		err := unix.Capget(&header, &sets[0])
		if err == nil {
			sets[unix.CAP_MAC_ADMIN/32].Effective &^= 1 << (unix.CAP_MAC_ADMIN % 32)
			err = unix.Capset(&header, &sets[0])
		}
		if err != nil {
			done <- fmt.Errorf("give up CAP_MAC_ADMIN: %w", err)
			return
		}
		done <- f()
	}()
	return <-done
}

// labelOf returns the label of a file, or "" if it cannot be read.
func labelOf(path string) string {
	var label [256]byte
	n, err := unix.Lgetxattr(path, labelAttribute, label[:])
	if err != nil {
		return ""
	}
	return strings.TrimSuffix(string(label[:n]), "\x00")
}

func setLabel(path string) error {
	switch err := unix.Lsetxattr(path, labelAttribute, []byte(containerLabel+"\x00"), 0); {
	case errors.Is(err, unix.EINVAL):
		return errOtherPolicy
	case err != nil:
		return &fs.PathError{Op: "label", Path: path, Err: err}
	}
	return nil
}

type inode struct{ device, number uint64 }

// inodeOf returns the identity of a file, and whether it has several names.
func inodeOf(path string) (id inode, linked bool, err error) {
	var stat unix.Stat_t
	err = unix.Lstat(path, &stat)
	return inode{stat.Dev, stat.Ino}, stat.Nlink > 1, err
}

// linkedFiles returns the paths of the files below the folders that have several names. It follows symbolic links to
// files, as in the cache of a model hub.
func linkedFiles(dirs []string) map[inode]string {
	files := map[inode]string{}
	for _, dir := range dirs {
		// The slash follows a link to the folder. The peer has not linked to files that it cannot read.
		_ = filepath.WalkDir(dir+"/", func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return nil
			}
			file, _ := filepath.EvalSymlinks(path) // after an error, inodeOf fails
			if id, linked, err := inodeOf(file); err == nil && linked {
				files[id] = path
			}
			return nil
		})
	}
	return files
}
