package yield

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	cgroupMount = "/sys/fs/cgroup"
	// maxWalk limits how many cgroups are searched for this process. A node with 110 Pods has about 400.
	maxWalk = 8192
	// markerVolume is the kubelet's folder for a volume that all Pods of Shoal have.
	markerVolume = "volumes/kubernetes.io~downward-api/shoal-component"
)

// podCgroupName finds the UID in the name of a Pod's cgroup. The kubelet's driver cgroupfs names it podUID. The driver
// systemd names it kubepods-burstable-podUID.slice, with underscores for the UID's dashes.
var podCgroupName = regexp.MustCompile(`(?:^|-)pod([0-9a-f_-]{32,36})(?:\.slice)?$`)

// shoalPods returns the cgroups of Shoal's Pods below root. A mirror on this node stalls with each transfer from it, so
// the peer would yield to its own download.
func shoalPods(root, kubeletDir string) (dirs []string) {
	if kubeletDir == "" {
		return nil
	}
	for _, dir := range children(root) {
		match := podCgroupName.FindStringSubmatch(filepath.Base(dir))
		if match == nil { // a class of Pods, such as burstable
			dirs = append(dirs, shoalPods(dir, kubeletDir)...)
			continue
		}
		uid := strings.ReplaceAll(match[1], "_", "-")
		if _, err := os.Stat(filepath.Join(kubeletDir, "pods", uid, markerVolume)); err == nil {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// process is what a process knows about its cgroup.
type process struct {
	pid int
	// path is its cgroup in the v2 hierarchy. In a cgroup namespace, which most containers have, it is only "/".
	path string
}

func thisProcess() process {
	text, _ := os.ReadFile("/proc/self/cgroup") // a kernel without cgroups has no path
	return process{pid: os.Getpid(), path: parseCgroupPath(string(text))}
}

// parseCgroupPath returns the path for cgroup v2 in the text of /proc/PID/cgroup (cgroups(7)), or "/".
func parseCgroupPath(text string) string {
	for line := range strings.Lines(text) {
		if path, ok := strings.CutPrefix(line, "0::/"); ok {
			return filepath.Clean("/" + strings.TrimSpace(path))
		}
	}
	return "/"
}

// podCgroups returns the possible places of the Pods' cgroup below the mount, on a machine with cgroup v2 only and on one
// with both versions.
func (p process) podCgroups(mount string) []string {
	// The kubelet's drivers systemd and cgroupfs, by default and with kind's cgroupRoot.
	paths := []string{"/kubepods.slice", "/kubepods", "/kubelet.slice/kubelet-kubepods.slice", "/kubelet/kubepods"}
	// With any other cgroupRoot, a process in a Pod has it in its own path.
	at := "/"
	for name := range strings.SplitSeq(p.path, "/") {
		at = filepath.Join(at, name)
		if name == "kubepods" || strings.HasSuffix(name, "kubepods.slice") {
			if !slices.Contains(paths, at) {
				paths = append(paths, at)
			}
			break
		}
	}
	var dirs []string
	for _, top := range []string{mount, filepath.Join(mount, "unified")} {
		for _, path := range paths {
			dirs = append(dirs, filepath.Join(top, path))
		}
	}
	return dirs
}

// findCgroup returns the cgroup that contains the process. It may return "" if that is not below root. sure is false if
// it has given up after `limit` cgroups.
func (p process) findCgroup(root string, limit int) (own string, sure bool) {
	for top := root; ; top = filepath.Dir(top) { // one of these is where the hierarchy is mounted
		if dir := filepath.Join(top, p.path); p.isIn(dir) {
			return dir, true
		}
		if top == filepath.Dir(top) {
			break
		}
	}
	// In a cgroup namespace, the path does not help. A folder that cannot be read does not contain the process.
	_ = filepath.WalkDir(root, func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil
		}
		if limit--; limit < 0 {
			return filepath.SkipAll
		}
		if p.isIn(dir) {
			own = dir
			return filepath.SkipAll
		}
		return nil
	})
	return own, limit >= 0
}

// isIn reports whether the process is in the cgroup dir itself. The kernel translates the process IDs in cgroup.procs
// into the reader's PID namespace.
func (p process) isIn(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	return err == nil && slices.Contains(strings.Fields(string(text)), strconv.Itoa(p.pid))
}
