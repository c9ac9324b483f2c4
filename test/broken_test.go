package test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// onOwnDisk changes cmd so that it mounts a disk at dir first. Only this process sees the mount.
func onOwnDisk(cmd *exec.Cmd, disk, dir string) *exec.Cmd {
	cmd.Args = append([]string{"sh", "-c", "set -e; " + disk + `; shift; exec "$@"`, "sh", dir, cmd.Path}, cmd.Args[1:]...)
	cmd.Path = "/bin/sh"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	return cmd
}

// Shell commands that mount a disk at $1.
const (
	smallDisk    = `mkdir "$1"; mount -t tmpfs -o size=120m,mode=0755 shoal "$1"`
	readOnlyDisk = `mount --bind "$1" "$1"; mount -o remount,bind,ro "$1"`
)

// startOnSmallDisk starts a daemon with its own disk. d.Dir becomes the path at which the test sees it.
func (r *region) startOnSmallDisk(d *daemon) *daemon {
	r.t.Helper()
	dir := d.Dir
	d.Place.Command = func(args ...string) *exec.Cmd { return onOwnDisk(r.Place.Command(args...), smallDisk, dir) }
	r.start(d)
	d.Dir = filepath.Join("/proc", fmt.Sprint(d.Pid()), "root", dir)
	return d
}

// fill writes a file until the disk of dir is full, and returns its name.
func fill(t *testing.T, dir string) string {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "other-data"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for buf := make([]byte, 64<<10); len(buf) > 0; {
		if _, err := f.Write(buf); errors.Is(err, syscall.ENOSPC) {
			buf = buf[:len(buf)/2]
		} else if err != nil {
			t.Fatal(err)
		}
	}
	return f.Name()
}

// awaitError waits until the node reports an error for an image that contains all words.
func (r *region) awaitError(node *daemon, tag string, words ...string) {
	r.t.Helper()
	var m wire.ModelProgress
	r.until(fmt.Sprintf("%s reports an error with %q for %s", node.Name, words, tag), func() bool {
		m = r.report(node, tag)
		for _, w := range words {
			if !strings.Contains(m.Error, w) {
				return false
			}
		}
		return true
	})
	if strings.Contains(m.Error, "\n") {
		r.t.Errorf("the error has more than one line: %q", m.Error)
	}
	r.t.Logf("%s: %s", node.Name, m.Error)
}

// Another program fills the disk during a download. The download continues when there is space again.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 1)
	broken := r.startOnSmallDisk(r.newNode("--keep-free", "1MiB"))
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.setDesired("v1")
	r.awaitHeldPart(image, h, "v1", r.Nodes...)
	file := fill(t, broken.Dir)
	h.release()
	r.awaitError(broken, "v1", "no room in the store; ", "no space left")
	if _, err := os.Stat(tree(broken, image)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s: %v", tree(broken, image), err)
	}
	r.awaitFiles(image, files, r.Nodes[0]) // the other node is not affected
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	r.awaitFiles(image, files, broken)
}

// Another program fills the disk after a download. If only Pods use the models, the peer removes the model before the kubelet evicts
// Pods, and downloads it again when there is space.
func TestDiskFullLater(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 0)
	n := r.startOnSmallDisk(r.newNode("--keep-free", "10MiB", "--kubelet-dir", t.TempDir()))
	image, files := r.addModel()
	r.setDesired("v1")
	r.awaitFiles(image, files, n)
	file := fill(t, n.Dir)
	r.awaitError(n, "v1", "the disk of this node")
	if m := r.report(n, "v1"); !m.NodeFault {
		t.Errorf("another node could have the model: %+v", m)
	}
	r.until("the model's files are gone", func() bool {
		_, err := os.Stat(tree(n, image))
		return errors.Is(err, os.ErrNotExist)
	})
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	r.awaitFiles(image, files, n)
}

// If the data folder is read-only, the program ends at once with an error of one line, and damages nothing.
func TestReadOnlyFolder(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 1)
	n := r.Nodes[0]
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.setDesired("v1")
	r.awaitHeldPart(image, h, "v1", n)
	r.stop(n)
	cmd := shoal(t, append(n.Args, "--listen", n.Listen)...)
	res := finish(t, onOwnDisk(cmd, readOnlyDisk, n.Dir))
	if res.code != 1 || !strings.Contains(res.stderr, "read-only file system") || !strings.Contains(res.stderr, n.Dir) {
		t.Errorf("exit code %d\n%s", res.code, res.stderr)
	}
	if lines := strings.Count(strings.TrimSpace(res.stderr), "\n") + 1; lines != 1 {
		t.Errorf("%d lines on stderr:\n%s", lines, res.stderr)
	}
	t.Log(res.stderr)
	r.start(n)
	h.release()
	r.awaitFiles(image, files, n)
	if got, most := r.metric(n, `shoal_peer_received_bytes_total{from="registry"}`), h.layer.Size; got > most {
		t.Errorf("%d bytes were fetched again, at most %d were missing", got, most)
	}
}
