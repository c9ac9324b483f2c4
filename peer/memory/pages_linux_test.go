package memory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// onThread runs f on a thread that ends afterwards, so that f may change the thread's mounts, filters and user.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- f()
	}()
	return <-done
}

// halfInMemory writes a file of 16 MiB, and drops its second half from memory.
func halfInMemory(t *testing.T) string {
	t.Helper()
	path := filepath.Join(diskFolder(t), "file")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, err = f.Write(make([]byte, 16*mib))
	if err := errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 8*mib, 0, unix.FADV_DONTNEED)); err != nil {
		t.Fatal(err)
	}
	return path
}

// expectHalf returns an error unless about half of the file is in memory.
func expectHalf(f *os.File) error {
	n, err := bytesInMemory(f, 0, 16*mib)
	if err == nil && (n < 4*mib || n > 12*mib) {
		return fmt.Errorf("%d bytes are in memory, want %d", n, 8*mib)
	}
	return err
}

func TestMeasureOnOverlay(t *testing.T) {
	path, other, merged := halfInMemory(t), t.TempDir(), t.TempDir()
	var f *os.File
	err := onThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return err
		}
		if err := unix.Mount("overlay", merged, "overlay", 0, "lowerdir="+filepath.Dir(path)+":"+other); err != nil {
			return err
		}
		f, err = os.Open(filepath.Join(merged, "file"))
		return errors.Join(err, unix.Unmount(merged, unix.MNT_DETACH))
	})
	if err != nil {
		t.Skipf("this needs root and overlayfs (%v): run make e2e-platforms", err)
	}
	defer f.Close()
	if err := expectHalf(f); err != nil {
		t.Error(err)
	}
}

// refuseCachestat makes cachestat fail on this thread, like the seccomp profile of an older container runtime.
func refuseCachestat() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_CACHESTAT, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	return nil
}

func TestMeasureWithoutPermission(t *testing.T) {
	f, err := os.Open(halfInMemory(t))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	t.Run("cachestat is refused", func(t *testing.T) {
		if err := onThread(func() error { return errors.Join(refuseCachestat(), expectHalf(f)) }); err != nil {
			t.Error(err)
		}
	})
	t.Run("a file of another user", func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("this needs root: run make e2e-platforms")
		}
		const nobody = 65534
		err := onThread(func() error { return errors.Join(refuseCachestat(), unix.Setfsuid(nobody), expectHalf(f)) })
		if !errors.Is(err, unix.EPERM) {
			t.Errorf("want an error instead of a wrong number: %v", err)
		}
	})
}
