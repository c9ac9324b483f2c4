package disks

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// This file tests the test disk. The other tests would pass with one that does no harm.

// weights selects the writes of what newWeights returns.
const weights disktest.Writes = "weights of a test model"

func newWeights(seed byte, size int) []byte {
	content := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(content)
	for at := 0; at < size; at += 4096 {
		copy(content[at:], weights)
	}
	return content
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

func writeAndSync(path string, content []byte) error {
	return errors.Join(os.WriteFile(path, content, 0o644), syncPath(path))
}

func hasContent(path string, want []byte) bool {
	got, err := os.ReadFile(path)
	return err == nil && bytes.Equal(got, want)
}

func TestDiskKeepsOnlyWhatWasFlushed(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		d, content := newDisk(t, kind), newWeights(1, 3<<20)
		must(t, d.Fail(weights))
		if err := writeAndSync(d.Path("failed"), content); !errors.Is(err, syscall.EIO) {
			t.Errorf("a write to a failing disk: %v", err)
		}
		synced := make(chan error)
		must(t, d.Hold(disktest.All))
		go func() { synced <- writeAndSync(d.Path("released"), content) }()
		must(t, d.Work())
		must(t, wait.Receive(t, "the released write", synced))

		must(t, d.Hold(weights))
		must(t, os.WriteFile(d.Path("held"), content, 0o644))
		go func() { synced <- syncPath(d.Path("held")) }()
		must(t, writeAndSync(d.Path("other"), []byte("other")))
		must(t, d.CutPower())
		if wait.Receive(t, "the held write", synced) == nil {
			t.Error("a held write has succeeded")
		}
		must(t, d.Remount(t.Context()))
		for name, want := range map[string]bool{"failed": false, "released": true, "held": false} {
			if got := hasContent(d.Path(name), content); got != want {
				t.Errorf("the %s file is on the disk: %t", name, got)
			}
		}
		if !hasContent(d.Path("other"), []byte("other")) {
			t.Error("a synced file is lost")
		}

		must(t, d.IgnoreFlushes())
		must(t, writeAndSync(d.Path("other"), content))
		must(t, d.CutPower())
		must(t, d.Remount(t.Context()))
		if !hasContent(d.Path("other"), []byte("other")) {
			t.Error("a write has survived without a flush")
		}
	})
}

// TestDiskOfKilledProcess kills a process that waits for its own disk.
func TestDiskOfKilledProcess(t *testing.T) {
	t.Parallel()
	const dirVariable = "SHOAL_TEST_DISK_DIR"
	device := programIn(t, deviceVariable)
	if dir := os.Getenv(dirVariable); dir != "" {
		d, err := disktest.New(t.Context(), disktest.Config{Device: device, Dir: dir, Size: 1 << 30})
		must(t, err)
		must(t, d.Hold(disktest.All))
		fmt.Println("held")
		t.Fatal(writeAndSync(d.Path("file"), []byte("content")))
	}
	dir := shortTempDir(t)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	var complaints bytes.Buffer // of the disk's process, for whose end Wait therefore waits
	child.Env, child.Stderr = append(os.Environ(), dirVariable+"="+dir), &complaints
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "held\n" {
		t.Fatal(line, err)
	}
	var stat unix.Stat_t
	must(t, unix.Stat(dir, &stat))
	wait.For(t, "a write waits", func() bool {
		counts, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/inflight", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
		must(t, err)
		return strings.Fields(string(counts))[1] != "0"
	})
	must(t, child.Process.Kill())
	ended := make(chan error)
	go func() { ended <- child.Wait() }()
	wait.Receive(t, "the end of both processes", ended)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || complaints.Len() > 0 {
		t.Errorf("the disk is still there: %v, %v, %s", left, err, &complaints)
	}
}
