package snapshots

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/types"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// writableFolder returns the folder that takes the files of a writable snapshot of overlayfs.
func writableFolder(mounts []*types.Mount) string { return mountOption(mounts, "upperdir=") }

// lowerFolders returns the folders of a view of overlayfs, one for each layer, the lowest first.
func lowerFolders(mounts []*types.Mount) []string {
	list := mountOption(mounts, "lowerdir=")
	if list == "" {
		return nil
	}
	folders := strings.Split(list, ":")
	slices.Reverse(folders)
	return folders
}

// mountOption returns the value of an option of an overlay. A single layer is a bind mount, whose folder it returns.
func mountOption(mounts []*types.Mount, prefix string) string {
	if len(mounts) != 1 {
		return ""
	}
	if mounts[0].GetType() == "bind" {
		return mounts[0].GetSource()
	}
	for _, option := range mounts[0].GetOptions() {
		if value, ok := strings.CutPrefix(option, prefix); ok {
			return value
		}
	}
	return ""
}

func isFolder(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// linkFiles fills the folder `to` with hard links to the files below `from`. The result is what unpacking the layer would
// give, except for the times. The error tells users why that is impossible.
func linkFiles(from, to string, files []model.TarFile) error {
	if !isFolder(to) {
		return errors.New("the peer does not see containerd's folder: set the Helm value peer.containerd.root")
	}
	folders := map[string]bool{".": true}
	for _, f := range files {
		source, target := filepath.Join(from, f.Path), filepath.Join(to, f.Path)
		if err := checkLinkable(source, to, f); err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := os.Link(source, target); errors.Is(err, unix.EXDEV) {
			return errors.New("the folders of Shoal and containerd are in different mounts: " +
				"set peer.dir to a folder inside containerd's, such as /var/lib/containerd/shoal")
		} else if err != nil {
			return err
		}
		for folder := path.Dir(f.Path); !folders[folder]; folder = path.Dir(folder) {
			folders[folder] = true
		}
	}
	for folder := range folders { // containerd trusts a committed snapshot after a power failure, too
		folder = filepath.Join(to, folder)
		if err := errors.Join(os.Chmod(folder, 0o755), disk.SyncDir(folder)); err != nil {
			return err
		}
	}
	return nil
}

// checkLinkable returns an error if a link would differ from an unpacked file. The owner of an adopted file could also
// change it later, for all images that share the snapshot.
func checkLinkable(source, snapshot string, f model.TarFile) error {
	var st unix.Stat_t
	if err := unix.Lstat(source, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: source, Err: err}
	}
	if int(st.Uid) != os.Geteuid() || uint32(st.Mode) != unix.S_IFREG|uint32(f.Mode()) || st.Size != f.Size { //nolint:unconvert // Mode is narrower on other systems
		return fmt.Errorf("the file %q has another owner, mode or size than in the image", f.Path)
	}
	if securityLabel(source) != securityLabel(snapshot) {
		return errors.New("the files of Shoal and containerd have different SELinux labels")
	}
	return nil
}

// securityLabel returns the SELinux label of a file, or "".
func securityLabel(name string) string {
	buf := make([]byte, 1024)
	n, err := unix.Lgetxattr(name, "security.selinux", buf)
	if err != nil {
		return ""
	}
	return string(buf[:n])
}

// areLinked reports whether the folders of the layers have the same inodes as image.Dir.
func areLinked(image Image, folders []string) bool {
	return slices.EqualFunc(image.Layers, folders, func(l Layer, folder string) bool {
		return l.Files != nil && !slices.ContainsFunc(l.Files, func(f model.TarFile) bool {
			return !isLinked(image.Dir, folder, f)
		})
	})
}

func isLinked(dir, snapshot string, f model.TarFile) bool {
	own, errOwn := os.Lstat(filepath.Join(dir, f.Path))
	other, errOther := os.Lstat(filepath.Join(snapshot, f.Path))
	return errOwn == nil && errOther == nil && os.SameFile(own, other)
}

// IsOutdated reports whether the snapshots were links to the files in dir, and some of them are not any more.
func (p Prepared) IsOutdated(dir string) bool {
	for folder, files := range p.linked {
		if isFolder(folder) && slices.ContainsFunc(files, func(f model.TarFile) bool { return !isLinked(dir, folder, f) }) {
			return true
		}
	}
	return false
}

// Relink replaces outdated links by links to the files in dir, which the caller has just checked. A repair may have given
// dir another file, and containerd keeps a snapshot with the damaged one for as long as an image or a Pod uses it.
// It does nothing for the snapshots of another folder.
func (p Prepared) Relink(dir string) error {
	if dir != p.dir {
		return nil
	}
	for folder, files := range p.linked {
		if !isFolder(folder) {
			continue // containerd has removed the snapshot
		}
		outdated := slices.DeleteFunc(slices.Clone(files), func(f model.TarFile) bool { return isLinked(dir, folder, f) })
		if len(outdated) == 0 {
			continue
		}
		for _, f := range outdated {
			if err := os.RemoveAll(filepath.Join(folder, f.Path)); err != nil {
				return err
			}
		}
		if err := linkFiles(dir, folder, outdated); err != nil {
			return fmt.Errorf("repair containerd's snapshot %s: %w", folder, err)
		}
	}
	return nil
}
