package test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestMain sets these.
var (
	binary    string // the program
	sharedDir string // for files that outlast a test
)

func TestMain(m *testing.M) {
	cloudtest.Isolate(func(name, value string) { _ = os.Setenv(name, value) }) // the names are valid
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(code)
}

func run(m *testing.M) (int, error) {
	dir, err := os.MkdirTemp("", "shoal-test-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	sharedDir = dir
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute) // the build cache may be empty
	defer cancel()
	if binary, err = program.Shoal(ctx, dir); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

// watchTree lists every folder of the module, so that "go test" runs the tests again when the source code has changed. It reuses a
// result unless a file or folder has changed that the tests themselves have opened.
var watchTree = sync.OnceValue(func() error {
	const root = ".."
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || path == root {
			return err
		}
		if name := d.Name(); strings.HasPrefix(name, ".") || name == "bin" {
			return filepath.SkipDir
		}
		return nil
	})
})

// hangTime ends a command or a transfer that hangs. On an overloaded machine, a push of 256 layers
// takes longer than wait.Patience.
const hangTime = 5 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shoal returns a command that runs the program with args. It is killed after hangTime.
func shoal(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	return isolated(wait.Within(t, hangTime), t, binary, args...)
}

// place returns where daemons run until the end of the test.
func place(t *testing.T) *program.Place {
	return &program.Place{Command: func(args ...string) *exec.Cmd {
		return isolated(t.Context(), t, args[0], args[1:]...)
	}}
}

// isolated returns a command that uses neither the credentials nor the state of the user.
func isolated(ctx context.Context, t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	if err := watchTree(); err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "HOME="+home, "XDG_CACHE_HOME="+filepath.Join(home, "cache"), "DOCKER_CONFIG="+home)
	cmd.Env = append(cmd.Env, "GOGC=", "GOMEMLIMIT=") // make sets them, and tests limit the program's memory
	// Without WaitDelay, Wait would not return while a child of a killed program still has its pipes open.
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// result is the result of a run.
type result struct {
	code           int // -1: ended by a signal
	stdout, stderr string
}

// finish runs cmd until it ends.
func finish(t *testing.T, cmd *exec.Cmd) result {
	t.Helper()
	return begin(t, cmd).wait()
}

// process is a program that runs.
type process struct {
	t              *testing.T
	cmd            *exec.Cmd
	stdout, stderr bytes.Buffer // complete after wait
}

// begin starts cmd.
func begin(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd}
	cmd.Stdout, cmd.Stderr = &p.stdout, &p.stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return p
}

// signal sends sig to the program.
func (p *process) signal(sig syscall.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(sig); err != nil {
		p.t.Fatal(err)
	}
}

// wait returns how the program ended.
func (p *process) wait() result {
	p.t.Helper()
	err := p.cmd.Wait()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		p.t.Fatalf("%v: %v", p.cmd.Args, err)
	}
	return result{p.cmd.ProcessState.ExitCode(), p.stdout.String(), p.stderr.String()}
}

// succeed runs the program with args, and returns its stdout. The test fails if the exit code is not 0.
func succeed(t *testing.T, args ...string) string {
	t.Helper()
	res := finish(t, shoal(t, args...))
	if res.code != 0 {
		t.Fatalf("shoal %s: exit code %d\n%s%s", strings.Join(args, " "), res.code, res.stdout, res.stderr)
	}
	return res.stdout
}
