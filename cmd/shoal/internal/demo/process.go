//go:build linux

package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// process is a child process that runs this program.
type process struct {
	name      string
	cmd       *exec.Cmd
	listening chan string // receives the address on which it listens
	gone      chan struct{}

	mu   sync.Mutex
	tail []string // the last lines of its log
	err  error    // how it ended
}

const (
	tailLines = 12
	// stopTime is how long a process can take to end before it is killed.
	stopTime = 15 * time.Second
)

// startProcess starts the program with args, and waits until it logs an address on which it listens. A process can
// listen on several addresses; startProcess returns the one that daemon.Bind logs under the name `what`, such as
// "tracker".
func startProcess(ctx context.Context, name, what string, args ...string) (*process, string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, "", err
	}
	cmd := exec.Command(self, args...) //nolint:noctx // stop ends it, with SIGTERM first
	// The kernel kills the process if the demo is killed. The process has its own process group, so it does not receive
	// ^C from the terminal.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	p := &process{name: name, cmd: cmd, listening: make(chan string, 1), gone: make(chan struct{})}
	logs, err := cmd.StderrPipe()
	if err != nil {
		return nil, "", err
	}
	if err := cmd.Start(); err != nil {
		return nil, "", fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		defer close(p.gone)
		p.readLog(logs, what)
		err := cmd.Wait()
		p.mu.Lock()
		p.err = err
		p.mu.Unlock()
	}()
	select {
	case addr := <-p.listening:
		return p, addr, nil
	case <-p.gone:
		return nil, "", fmt.Errorf("%s ended: %w\n%s", name, p.err, p.lastLines())
	case <-ctx.Done():
		p.stop()
		return nil, "", ctx.Err()
	}
}

// readLog keeps the last lines of the log, and finds the address that was logged under the name `what`.
func (p *process) readLog(logs io.Reader, what string) {
	lines := bufio.NewScanner(logs)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		p.mu.Lock()
		p.tail = append(p.tail, lines.Text())
		if len(p.tail) > tailLines {
			p.tail = p.tail[1:]
		}
		p.mu.Unlock()
		if addr := listenAddress(lines.Bytes(), what); addr != "" {
			select {
			case p.listening <- addr:
			default:
			}
		}
	}
	_, _ = io.Copy(io.Discard, logs) // after a line that is too long, the process must still be able to write
}

// listenAddress returns the address in a log line of daemon.Bind with this value of what, or "" for other lines.
func listenAddress(line []byte, what string) string {
	var l struct{ Msg, What, Addr string }
	if json.Unmarshal(line, &l) != nil || l.Msg != "listening" || l.What != what {
		return ""
	}
	return l.Addr
}

func (p *process) lastLines() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.tail, "\n")
}

// stop ends the process and waits for it. It kills the process after stopTime.
func (p *process) stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // fails only if it has ended
	timer := time.NewTimer(stopTime)
	defer timer.Stop()
	select {
	case <-p.gone:
	case <-timer.C:
		_ = p.cmd.Process.Kill()
		<-p.gone
	}
}

// ended returns an error if the process has ended although nobody stopped it.
func (p *process) ended() error {
	select {
	case <-p.gone:
		return errors.Join(fmt.Errorf("%s ended unexpectedly:\n%s", p.name, p.lastLines()), p.err)
	default:
		return nil
	}
}
