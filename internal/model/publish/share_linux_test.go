//go:build amd64

package publish_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// refuseCalls lets system calls of the test fail, as a network file system does. That cannot be undone,
// so it runs the test again in a new process. It returns true in that one.
func refuseCalls(t *testing.T, errno unix.Errno, calls ...uint32) bool {
	const inChild = "SHOAL_TEST_REFUSE_CALLS"
	if os.Getenv(inChild) == "" {
		child := exec.CommandContext(wait.Context(t), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), inChild+"=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return false
	}
	rules := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the number of the call
	for _, call := range calls {
		rules = append(rules,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(errno)})
	}
	rules = append(rules, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	filter := unix.SockFprog{Len: uint16(len(rules)), Filter: &rules[0]}
	_, _, failed := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&filter)))
	if failed != 0 {
		t.Fatal(failed)
	}
	return true
}

func TestWithoutLocks(t *testing.T) {
	t.Parallel()
	if !refuseCalls(t, unix.ENOSYS, unix.SYS_FLOCK) {
		return
	}
	log, checkOne := warningLog(t)
	tree, from, to := threeLayers(), newRegistry(t).open("m"), newRegistry(t).open("m")
	_, err := publish.Pack(wait.Context(t), publish.PackConfig{
		Source: newDir(t, writeTree(t, tree), ""), Target: from, Tag: "v1", StateDir: t.TempDir(), Log: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	checkOne("does not support locks")

	cfg := publish.CopyConfig{From: from, To: to, Tag: "v1", StateDir: t.TempDir(), Log: log}
	mustCopy(t, cfg)
	checkOne("does not support locks")
	checkPulled(t, to, "v1", tree)

	if _, err := publish.CopyToLayout(wait.Context(t), cfg, ocilayout.Location{Path: t.TempDir()}); err != nil {
		t.Fatal(err)
	}
	checkOne("does not support locks")
}

func TestWithoutChmod(t *testing.T) {
	t.Parallel()
	if !refuseCalls(t, unix.EPERM, unix.SYS_CHMOD, unix.SYS_FCHMOD, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2) {
		return
	}
	unix.Umask(0o022)
	log, checkOne := warningLog(t)
	tree, repo := threeLayers(), newRegistry(t).open("m")
	packTree(t, repo, "model", tree)
	pushArtifact(t, repo, "tar", noConfig, pushBlob(t, repo, ocispec.MediaTypeImageLayer, tarOf(t, tree)))
	for _, tag := range []string{"model", "tar"} {
		for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "new")} {
			if _, err := publish.Pull(wait.Context(t), repo, tag, dir, publish.PullConfig{Log: log}); err != nil {
				t.Fatal(err)
			}
			checkOne("refuses chmod")
			for name, want := range tree {
				got, err := os.ReadFile(filepath.Join(dir, name))
				if info, _ := os.Stat(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, want) || info.Mode() != 0o644 {
					t.Errorf("%s of %s: %v, %v", name, tag, info, err)
				}
			}
		}
	}
	cfg := publish.CopyConfig{From: repo, Tag: "model"}
	if _, err := publish.CopyToLayout(wait.Context(t), cfg, ocilayout.Location{Path: t.TempDir()}); err != nil {
		t.Error(err)
	}
}
