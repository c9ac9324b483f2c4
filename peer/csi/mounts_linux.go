package csi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// BindMounts mounts models from the folder in which the store makes them available.
type BindMounts struct {
	models string // the folder of models
	view   string // where that folder is mounted again, read-only
}

// NewBindMounts bind-mounts the folder `models` at `view`, read-only. It creates view if necessary.
//
// Volumes are mounted from view, because a bind mount inherits the flags of the mount from which it is made. So a
// volume is never writable, not even for a moment. The alternative is the system call mount_setattr, which Linux 5.10
// does not have.
func NewBindMounts(models, view string) (*BindMounts, error) {
	m := &BindMounts{models: models, view: view}
	if err := os.MkdirAll(view, 0o700); err != nil {
		return nil, err
	}
	if err := m.Close(); err != nil { // the view of a process that was killed
		return nil, err
	}
	err := unix.Mount(models, view, "", unix.MS_BIND, "")
	if err == nil {
		err = errors.Join(
			unix.Mount("", view, "", unix.MS_PRIVATE, ""),
			unix.Mount("", view, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV, ""),
		)
		if err != nil {
			err = errors.Join(err, m.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("mount %s at %s, which needs root and CAP_SYS_ADMIN: %w", models, view, err)
	}
	return m, nil
}

// Close unmounts the view. Volumes stay mounted.
func (m *BindMounts) Close() error { return CloseView(m.view) }

// CloseView unmounts the view of a process that was killed. It is not an error if there is none.
func CloseView(view string) error {
	if _, err := os.Lstat(view); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return unmount(view)
}

// BindUntil bind-mounts dir at target until ctx ends. It replaces the mount of a process that was killed.
func BindUntil(ctx context.Context, dir, target string) error {
	if err := errors.Join(os.MkdirAll(target, 0o755), unmount(target)); err != nil {
		return err
	}
	if err := unix.Mount(dir, target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s at %s, which needs root and CAP_SYS_ADMIN: %w", dir, target, err)
	}
	<-ctx.Done()
	return Unbind(target)
}

// Unbind removes the mounts at target, and the folder. A Pod that starts now fails, instead of seeing no files.
func Unbind(target string) error {
	if err := unmount(target); err != nil {
		return err
	}
	return disk.Remove(target)
}

// Mount implements Mounts.
func (m *BindMounts) Mount(dir, target string) error {
	name, err := filepath.Rel(m.models, dir)
	if err != nil || !filepath.IsLocal(name) {
		return fmt.Errorf("%s is no model in %s", dir, m.models)
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := unix.Mount(filepath.Join(m.view, name), target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s at %s: %w", dir, target, err)
	}
	return nil
}

// Unmount implements Mounts.
func (m *BindMounts) Unmount(target string) error { return Unbind(target) }

// unmount removes all mounts at path. It does not wait until files are closed: the kubelet unpublishes a volume when
// the Pod's containers have ended, and no other process may delay that.
func unmount(path string) error {
	for {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // nothing is mounted there
			return nil
		}
		if err != nil {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
}

// List implements Mounts.
func (m *BindMounts) List() (map[string]string, error) { return Mounted(m.models) }

// snapshotFolder matches where peers of 0.2.0 mounted a model below the target of a cache. Such a
// mount lasts as long as its Pod.
var snapshotFolder = regexp.MustCompile(`/models--[^/]+/snapshots/[0-9a-f]{40}$`)

// volumeOf returns the target of the volume to which a mount point belongs.
func volumeOf(mountPoint string) string { return snapshotFolder.ReplaceAllString(mountPoint, "") }

// Mounted returns which models in the folder models are mounted, by their targets.
func Mounted(models string) (map[string]string, error) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	mounted := map[string]string{}
	for lines := bufio.NewScanner(f); ; {
		if !lines.Scan() {
			return mounted, lines.Err()
		}
		target, folder, manifest, ok := parseModelMount(lines.Text())
		if !ok {
			continue
		}
		shown, errShown := os.Stat(target)
		tree, errTree := os.Stat(filepath.Join(models, folder))
		if errShown == nil && errTree == nil && os.SameFile(shown, tree) { // otherwise the mount belongs to another peer
			mounted[volumeOf(target)] = filepath.Join(models, manifest)
		}
	}
}

// Selections implements Mounts.
func (*BindMounts) Selections() ([]string, error) {
	mountinfo, err := os.ReadFile("/proc/self/mountinfo")
	return selectionsIn(string(mountinfo)), err
}

func selectionsIn(mountinfo string) (targets []string) {
	for line := range strings.Lines(mountinfo) {
		target, folder, _, _ := parseModelMount(strings.Replace(line, "//deleted ", " ", 1))
		if strings.HasSuffix(folder, "/shown") {
			targets = append(targets, target)
		}
	}
	return targets
}

// modelFolder matches the folder of a model, or of its cache (store.CachesDir). Both have the sha256 of the image's manifest.
// It also matches a selection (store.SelectionsDir), which has the sha256 of its target instead.
var modelFolder = regexp.MustCompile(`/models/(([0-9a-f]{64})|by-name/\.caches/([0-9a-f]{64})-[0-9a-f]+/cache|by-name/\.selections/([0-9a-f]{64})/shown)$`)

// parseModelMount reads a line of /proc/self/mountinfo (proc_pid_mountinfo(5)). ok is false if it is not about a model.
func parseModelMount(line string) (target, folder, manifest string, ok bool) {
	fields := strings.Fields(line) // ID, parent, device, root of the mount in its file system, mount point, ...
	if len(fields) < 5 {
		return "", "", "", false
	}
	found := modelFolder.FindStringSubmatch(fields[3])
	if found == nil {
		return "", "", "", false
	}
	return unescape.Replace(fields[4]), found[1], found[2] + found[3] + found[4], true
}

// unescape replaces the octal codes that the kernel writes for some characters in mountinfo.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
