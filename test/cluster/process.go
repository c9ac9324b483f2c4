package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Process is a program of a cluster. It can be stopped, killed and started again.
type Process struct {
	Name string
	Log  string // file with its output since the first start

	command func() []string // argv; the namespaces can differ at each start
	env     []string
	group   string // cgroup, empty: none
	ready   func(context.Context) error

	mu   sync.Mutex
	cmd  *exec.Cmd
	gone chan struct{} // closed at its end
	err  error         // how it ended
}

// Start starts the program and waits until it answers.
func (p *Process) Start(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil {
		return fmt.Errorf("%s runs already", p.Name)
	}
	if err := os.MkdirAll(filepath.Dir(p.Log), 0o755); err != nil {
		return err
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	argv := p.command()
	if p.group != "" {
		// The shell joins the cgroup before it executes the program, so that all child processes are in the cgroup,
		// too.
		argv = append([]string{"/bin/sh", "-c", `echo $$ >"$0" && exec "$@"`, enter(p.group)}, argv...)
	}
	cmd := exec.Command(argv[0], argv[1:]...) //nolint:noctx // it outlives whoever starts it
	cmd.Env = append(os.Environ(), p.env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	gone := make(chan struct{})
	p.cmd, p.gone = cmd, gone
	go func() {
		p.err = cmd.Wait()
		close(gone)
	}()
	return p.wait(ctx)
}

// wait waits until the program answers, or has ended.
func (p *Process) wait(ctx context.Context) error {
	if p.ready == nil {
		return nil
	}
	return poll(ctx, p.Name+" to answer", func(ctx context.Context) error {
		select {
		case <-p.gone:
			return wait.Final(fmt.Errorf("%s ended: %w; its log %s ends with\n%s", p.Name, p.err, p.Log, tail(p.Log)))
		default:
			return p.ready(ctx)
		}
	})
}

// Pid returns the process ID, or 0 if the program is not running.
func (p *Process) Pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

// Kill kills the program, and returns when it has ended.
func (p *Process) Kill() error { return p.end(unix.SIGKILL, time.Minute) }

// Stop sends SIGTERM, and kills the program if it has not ended after ten seconds.
func (p *Process) Stop() error { return p.end(unix.SIGTERM, 10*time.Second) }

func (p *Process) end(sig syscall.Signal, patience time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return nil
	}
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("%s: %w", p.Name, err)
	}
	select {
	case <-p.gone:
	case <-time.After(patience):
		_ = p.cmd.Process.Kill() // it may have just ended
		<-p.gone
	}
	p.cmd = nil
	return nil
}

// poll calls try until it returns no error. what names the event in the error.
func poll(ctx context.Context, what string, try func(context.Context) error) error {
	if err := wait.Poll(ctx, try); err != nil {
		return fmt.Errorf("waiting for %s: %w", what, err)
	}
	return nil
}

// tail returns the end of a log.
func tail(log string) string {
	raw, err := os.ReadFile(log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(raw)), "\n")
	return strings.Join(lines[max(0, len(lines)-15):], "\n")
}

// run runs a command for its effect.
func run(ctx context.Context, argv ...string) error {
	_, err := output(ctx, argv...)
	return err
}

// output runs a command and returns its output. A ctx without a deadline ends after wait.Patience.
func output(ctx context.Context, argv ...string) (string, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, wait.Patience)
		defer cancel()
	}
	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, text)
	}
	return text, nil
}
