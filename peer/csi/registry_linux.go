package csi

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// mountWritable mounts a folder below dir at target, unless it is there already. Every user may write to that folder,
// because OpenShift chooses the user of a Pod. dir keeps the node's other users away from it.
func mountWritable(dir, target string) error {
	data := filepath.Join(dir, "data")
	if err := disk.MakePrivate(dir); err != nil {
		return err
	}
	for _, name := range []string{data, target} {
		if err := os.Mkdir(name, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if err := os.Chmod(data, 0o777); err != nil {
		return err
	}
	from, errFrom := os.Stat(data)
	to, errTo := os.Stat(target)
	if err := errors.Join(errFrom, errTo); err != nil || os.SameFile(from, to) {
		return err
	}
	if err := unix.Mount(data, target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s at %s: %w", data, target, err)
	}
	return nil
}
