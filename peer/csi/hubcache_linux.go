package csi

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"
)

// snapshotFolder matches the place of a model's files in a volume of MountAsHubCache.
var snapshotFolder = regexp.MustCompile(`/models--[^/]+/snapshots/[0-9a-f]{40}$`)

// MountAsHubCache is like Mount, but target becomes a cache of huggingface_hub that has one model:
//
//	models--OWNER--NAME/refs/main          has COMMIT
//	models--OWNER--NAME/snapshots/COMMIT/  the files of dir
//
// COMMIT is the beginning of the manifest's sha256. The folders above the model are in a small tmpfs, so a subPath
// hides the files. Peers of 0.2.0 have mounted such volumes. The driver needs it only for a Node that makes no caches.
func (m *BindMounts) MountAsHubCache(dir, target, name string) (err error) {
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := unmount(target); err != nil { // of a call that was interrupted
		return err
	}
	const flags = unix.MS_NOSUID | unix.MS_NODEV
	if err := unix.Mount("shoal", target, "tmpfs", flags, "size=64k,mode=0555"); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", target, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, unmount(target))
		}
	}()
	commit := fmt.Sprintf("%.40s", filepath.Base(dir))
	repository := filepath.Join(target, "models--"+strings.ReplaceAll(name, "/", "--"))
	refs, snapshot := filepath.Join(repository, "refs"), filepath.Join(repository, "snapshots", commit)
	err = errors.Join(os.MkdirAll(refs, 0o755), os.MkdirAll(snapshot, 0o755), os.WriteFile(filepath.Join(refs, "main"), []byte(commit), 0o444))
	if err != nil {
		return err
	}
	if err := makeReadable(target, dir); err != nil {
		return err
	}
	if err := unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_RDONLY|flags, ""); err != nil {
		return fmt.Errorf("make %s read-only: %w", target, err)
	}
	return m.Mount(dir, snapshot) // last, because List then reports the volume
}

// makeReadable lets all containers read what is below top, whatever the umask is. With SELinux, they can read the folder
// `like`, whose label it copies.
func makeReadable(top, like string) error {
	const attribute = "security.selinux"
	label := make([]byte, 1024)
	n, errLabel := unix.Lgetxattr(like, attribute, label)
	return filepath.WalkDir(top, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && errLabel == nil {
			err = unix.Lsetxattr(name, attribute, label[:n], 0)
		}
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return os.Chmod(name, 0o555)
		}
		return os.Chmod(name, 0o444)
	})
}
