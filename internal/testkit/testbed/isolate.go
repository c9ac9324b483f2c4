package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// runDirEnv is set in the process that runs in the private namespaces. Its value is the folder for data.
const runDirEnv = "SHOAL_BED_DIR"

// RunDir returns the folder for the data of this run. It returns "" outside of the private namespaces: call Isolate then.
func RunDir() string { return os.Getenv(runDirEnv) }

// Isolate runs this program again, as the first process of new namespaces for processes, network and mounts. When that process
// ends, the kernel ends everything that it has started. Its network and mounts are never visible outside. Isolate returns the
// exit code.
//
// The run gets a new folder below parent, whose name begins with name. Isolate removes it in the end, and the folders of killed
// runs at the start.
func Isolate(ctx context.Context, parent, name string) (int, error) {
	if os.Geteuid() != 0 {
		return 0, errors.New("network namespaces and shaped links need root: run it with sudo")
	}
	left, err := filepath.Glob(filepath.Join(parent, name+"-*"))
	if err != nil {
		return 0, err
	}
	for _, dir := range left {
		if lock, err := Lock(ctx, filepath.Base(dir)); err == nil { // otherwise another run uses the folder
			err = sample.Remove(dir)
			lock.Close()
			if err != nil {
				return 0, err
			}
		}
	}
	dir, lock, err := claimFolder(ctx, parent, name)
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	defer func() { _ = sample.Remove(dir) }()
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	runtime.LockOSThread() // Pdeathsig refers to the thread that starts the child
	cmd := exec.CommandContext(ctx, self, os.Args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), runDirEnv+"="+dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true, // ^C reaches only this process, which ends the child by ctx
	}
	err = cmd.Run()
	switch exit := (*exec.ExitError)(nil); {
	case err == nil:
		return 0, nil
	case ctx.Err() != nil:
		return 130, nil // the exit code of shells after ^C
	case !errors.As(err, &exit):
		return 0, fmt.Errorf("private namespaces: %w", err)
	default:
		return max(1, exit.ExitCode()), nil
	}
}

// Lock reserves a name on this machine until the result is closed, or until this process ends. It uses the abstract namespace of
// unix(7), which leaves no files behind.
func Lock(ctx context.Context, name string) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(ctx, "unix", "@"+name)
}

// LockBenchmarks allows one benchmark at a time on this machine.
func LockBenchmarks(ctx context.Context) (net.Listener, error) {
	lock, err := Lock(ctx, "shoal-bench")
	if err != nil {
		return nil, fmt.Errorf("another benchmark is running, and both would be slower: %w", err)
	}
	return lock, nil
}

// claimFolder locks a name, and creates a folder with this name. In the other order, another run could remove the folder as that of
// a killed run.
func claimFolder(ctx context.Context, parent, name string) (string, net.Listener, error) {
	name = fmt.Sprintf("%s-%d", name, os.Getpid())
	lock, err := Lock(ctx, name)
	if err != nil {
		return "", nil, err
	}
	dir := filepath.Join(parent, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		lock.Close()
		return "", nil, err
	}
	return dir, lock, nil
}

// PrepareMounts makes mounts private, so that they are not visible outside, and mounts /proc, /sys and /run for the new namespaces.
// If memory is true, the folder of the run is in memory.
func PrepareMounts(memory bool) error {
	if os.Getpid() != 1 { // otherwise it would change the mounts of the machine
		return fmt.Errorf("%s is set, but Isolate has not started this process: unset it", runDirEnv)
	}
	mounts := []struct {
		source, target, kind string
		flags                uintptr
		options              string
	}{
		{"none", "/", "", unix.MS_REC | unix.MS_PRIVATE, ""},
		{"proc", "/proc", "proc", 0, ""},
		{"sysfs", "/sys", "sysfs", 0, ""},
		{"tmpfs", "/run", "tmpfs", 0, ""},
		{"tmpfs", RunDir(), "tmpfs", 0, "size=90%"},
	}
	if !memory {
		mounts = mounts[:4]
	}
	for _, m := range mounts {
		if err := unix.Mount(m.source, m.target, m.kind, m.flags, m.options); err != nil {
			return fmt.Errorf("mount of %s: %w", m.target, err)
		}
	}
	return os.MkdirAll(netns, 0o755)
}
