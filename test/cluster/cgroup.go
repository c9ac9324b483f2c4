package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const cgroups = "/sys/fs/cgroup"

// unified reports whether the machine has cgroup v2 only.
func unified() bool {
	_, err := os.Stat(filepath.Join(cgroups, "cgroup.controllers"))
	return err == nil
}

// hierarchies returns the roots of the machine's hierarchies.
func hierarchies() ([]string, error) {
	if unified() {
		return []string{cgroups}, nil
	}
	entries, err := os.ReadDir(cgroups)
	if err != nil {
		return nil, err
	}
	var roots []string
	for _, e := range entries {
		if e.IsDir() { // the links are other names of hierarchies with several controllers
			roots = append(roots, filepath.Join(cgroups, e.Name()))
		}
	}
	return roots, nil
}

// makeGroup creates a cgroup in every hierarchy. A kubelet can divide it: in v1, it gets the CPUs and memory nodes of
// the machine, because a new cpuset is empty. In v2, it gets all controllers.
func makeGroup(name string) error {
	roots, err := hierarchies()
	if err != nil {
		return err
	}
	for _, root := range roots {
		dir := root
		for part := range strings.SplitSeq(name, "/") {
			if unified() {
				if err := delegate(dir); err != nil {
					return err
				}
			}
			parent := dir
			dir = filepath.Join(dir, part)
			if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
			if err := fillCPUs(parent, dir); err != nil {
				return err
			}
		}
	}
	return nil
}

// fillCPUs copies the CPUs and memory nodes of the folder parent to dir, if this hierarchy has them.
func fillCPUs(parent, dir string) error {
	for _, f := range []string{"cpuset.cpus", "cpuset.mems"} {
		all, err := os.ReadFile(filepath.Join(parent, f))
		if errors.Is(err, fs.ErrNotExist) || unified() {
			return nil
		}
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, f), all, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// delegate enables all controllers for the children of a v2 cgroup.
func delegate(dir string) error {
	all, err := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	if err != nil {
		return err
	}
	var on []string
	for c := range strings.FieldsSeq(string(all)) {
		on = append(on, "+"+c)
	}
	return os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte(strings.Join(on, " ")), 0o644)
}

// enter returns the file with which a process joins the cgroup. In v1, the hierarchy pids is enough, because members
// reads only this one.
func enter(name string) string {
	if unified() {
		return filepath.Join(cgroups, name, "cgroup.procs")
	}
	return filepath.Join(cgroups, "pids", name, "cgroup.procs")
}

// members returns the processes of the cgroup and of the cgroups below it.
func members(name string) ([]int, error) {
	var pids []int
	err := filepath.WalkDir(filepath.Dir(enter(name)), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.Name() != "cgroup.procs" {
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
				return nil // a cgroup that has just gone
			}
			return err
		}
		raw, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENODEV) {
			return err
		}
		for line := range strings.Lines(string(raw)) {
			pid, err := strconv.Atoi(strings.TrimSpace(line))
			if err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
			pids = append(pids, pid)
		}
		return nil
	})
	return pids, err
}

// endGroup kills every process of the cgroup and removes it.
func endGroup(ctx context.Context, name string) error {
	return wait.Poll(ctx, func(context.Context) error {
		pids, err := members(name)
		if err != nil {
			return wait.Final(err)
		}
		if len(pids) == 0 {
			return removeGroup(name)
		}
		for _, pid := range pids {
			if pid > 0 { // 0 is a process of another pid namespace
				_ = unix.Kill(pid, unix.SIGKILL) // it may have just ended
			}
		}
		return fmt.Errorf("cgroup %s still has processes %v", name, pids)
	})
}

// removeGroup removes a cgroup that has no processes from every hierarchy.
func removeGroup(name string) error {
	roots, err := hierarchies()
	if err != nil {
		return err
	}
	for _, root := range roots {
		var dirs []string
		err := filepath.WalkDir(filepath.Join(root, name), func(path string, e fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err == nil && e.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, dir := range slices.Backward(dirs) { // children come after their parents
			if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}
