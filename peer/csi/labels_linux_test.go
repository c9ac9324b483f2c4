package csi

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const storeLabel = "system_u:object_r:var_lib_t:s0"

// labeledStore returns a folder with a store that containers cannot read, and a driver for it. It needs the SELinux
// policy of test/kernel.
func labeledStore(t *testing.T, policy string) (dir string, d *Driver) {
	t.Helper()
	if os.Getenv("SHOAL_TEST_POLICY") != policy {
		t.Skip("this needs a kernel with SELinux: run make e2e-platforms")
	}
	dir = t.TempDir()
	err := errors.Join(
		unix.Lsetxattr(dir, labelAttribute, []byte(storeLabel), 0),
		os.MkdirAll(dir+"/blobs/layer", 0o755), os.MkdirAll(dir+"/models/m", 0o755), os.Mkdir(dir+"/others", 0o755),
		os.WriteFile(dir+"/blobs/layer/1", nil, 0o444), os.Link(dir+"/blobs/layer/1", dir+"/models/m/weights"),
		os.WriteFile(dir+"/key", nil, 0o444), os.Symlink("../../key", dir+"/models/m/link"),
	)
	if err != nil {
		t.Fatal(err)
	}
	_, d = newFake(t)
	d.cfg.Labels = &Labels{Folders: []string{dir + "/blobs", dir + "/models"}, Foreign: []string{dir + "/others"}}
	return dir, d
}

// containerReads reports whether a process with the type of containers can read the file.
func containerReads(t *testing.T, path string) bool {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the attribute belongs to the thread
		if err := os.WriteFile("/proc/thread-self/attr/exec", []byte("system_u:system_r:container_t:s0"), 0); err != nil {
			done <- err
			return
		}
		out, err := exec.CommandContext(wait.Context(t), "cat", path).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		done <- err
	}()
	err := wait.Receive(t, "cat ends", done)
	if err != nil && !strings.Contains(err.Error(), "Permission denied") {
		t.Fatal(err)
	}
	return err == nil
}

func TestLabels(t *testing.T) {
	dir, d := labeledStore(t, "containers")
	model := dir + "/models/m"
	if containerReads(t, model+"/weights") {
		t.Fatal("the policy lets containers read files without the label")
	}
	d.labelStore(nil)
	d.labelModel(model)
	// A repair replaces the file of a mounted model by a new one.
	if err := errors.Join(os.WriteFile(dir+"/blobs/layer/2", nil, 0o444), os.Link(dir+"/blobs/layer/2", model+"/repaired")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"weights": true, "repaired": true, "link": false} {
		if got := containerReads(t, filepath.Join(model, name)); got != want {
			t.Errorf("a container reads %s: %t", name, got)
		}
	}
	if problem := d.LabelProblem(); problem != "" {
		t.Error(problem)
	}

	if err := errors.Join(os.WriteFile(dir+"/others/file", nil, 0o444), os.Link(dir+"/others/file", model+"/adopted")); err != nil {
		t.Fatal(err)
	}
	d.labelModel(model)
	if label, problem := labelOf(dir+"/others/file"), d.LabelProblem(); label != storeLabel || !strings.Contains(problem, "others/file") {
		t.Errorf("the file of another program has the label %q, and the problem is %q", label, problem)
	}

	_, advised, _ := strings.Cut(d.LabelProblem(), "give these files the label ")
	if err := unix.Lsetxattr(dir+"/others/file", labelAttribute, []byte(advised), 0); err != nil {
		t.Fatal(err)
	}
	d.labelModel(model)
	if problem := d.LabelProblem(); problem != "" || !containerReads(t, model+"/adopted") {
		t.Errorf("the label %q does not help, and the problem is %q", advised, problem)
	}
}

// TestRemedyForLabels moves a store from a file system that has one fixed label to ext4.
func TestRemedyForLabels(t *testing.T) {
	onExt4, d := labeledStore(t, "containers")
	fixed := t.TempDir()
	if err := unix.Mount("tmpfs", fixed, "tmpfs", 0, "context="+storeLabel); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(fixed, 0); err != nil {
			t.Error(err)
		}
	})
	if err := os.CopyFS(fixed, os.DirFS(onExt4)); err != nil {
		t.Fatal(err)
	}
	startIn := func(dir string) (problem string, readable bool) {
		d.cfg.Labels = &Labels{Folders: []string{dir + "/blobs", dir + "/models"}}
		d.labelStore([]string{dir + "/models/m"})
		return d.LabelProblem(), containerReads(t, dir+"/models/m/weights")
	}
	const advice = "put peer.dir on a file system with labels, such as ext4"
	if problem, readable := startIn(fixed); readable || !strings.Contains(problem, advice) {
		t.Errorf("with a fixed label, the problem is %q, and a container reads: %t", problem, readable)
	}
	if problem, readable := startIn(onExt4); !readable || problem != "" {
		t.Errorf("on ext4, the problem is %q, and a container reads: %t", problem, readable)
	}
}

// TestLabelsWithOtherPolicy: root could set a label that the policy does not know.
func TestLabelsWithOtherPolicy(t *testing.T) {
	dir, d := labeledStore(t, "base")
	d.labelStore([]string{dir + "/models/m"})
	for _, path := range []string{"/blobs", "/models/m/weights"} {
		if label := labelOf(dir + path); label != storeLabel || d.LabelProblem() != "" {
			t.Errorf("%s has the label %q, and the problem is %q", path, label, d.LabelProblem())
		}
	}
}

func TestLabelsWithoutSELinux(t *testing.T) {
	if hasSELinux() {
		t.Skip("this machine has SELinux: run make e2e-platforms")
	}
	dir := t.TempDir()
	_, d := newFake(t)
	d.cfg.Labels = &Labels{Folders: []string{dir}}
	d.labelStore([]string{dir})
	if labelOf(dir) == containerLabel || d.LabelProblem() != "" {
		t.Errorf("label %q, problem %q", labelOf(dir), d.LabelProblem())
	}
}
