// Package program runs programs for tests and benchmarks, and reads their logs, their admin
// addresses, and their entries in /proc.
//
// A program runs until Kill or Stop. The caller makes sure that it also ends when the caller is killed.
package program

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Place is a host on which programs run. Its zero value is this machine.
type Place struct {
	Name string // for errors, and for the name of the log file
	Logs string // folder for the logs of its programs; "": none
	// Command returns a command that runs on the host; nil means exec.Command.
	Command func(args ...string) *exec.Cmd
	// Dial connects from this process to an address of the host; nil means net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Program is a running program.
type Program struct {
	name      string // for errors
	what      string // the name of its main address
	cmd       *exec.Cmd
	http      *http.Client  // for its admin address
	done      chan struct{} // closed when it has ended
	err       error         // how it ended
	signalled atomic.Bool

	mu    sync.Mutex
	addrs map[string]string  // by the name in the log
	ready map[string]float64 // seconds until each model was ready, by name
	log   []string
}

// logLine has the fields of a log line that matter here.
type logLine struct {
	Msg     string  `json:"msg"`
	What    string  `json:"what"`
	Addr    string  `json:"addr"`
	Model   string  `json:"model"`
	Seconds float64 `json:"seconds"`
}

// Start starts a program. It waits until the program has logged two addresses: its admin address, and
// the one that daemon.Bind logs under the name `what`, such as "tracker".
func (h *Place) Start(ctx context.Context, what string, args ...string) (*Program, error) {
	return h.launch(ctx, []string{what, "admin"}, args...)
}

// StartTool is like Start, for a program without an admin address.
func (h *Place) StartTool(ctx context.Context, what string, args ...string) (*Program, error) {
	return h.launch(ctx, []string{what}, args...)
}

func (h *Place) command(args ...string) *exec.Cmd {
	if h.Command != nil {
		return h.Command(args...)
	}
	return exec.Command(args[0], args[1:]...) //nolint:noctx // ended by its owner
}

func (h *Place) launch(ctx context.Context, listeners []string, args ...string) (*Program, error) {
	p := &Program{
		name: listeners[0] + " on " + cmp.Or(h.Name, "this machine"), what: listeners[0],
		cmd: h.command(args...), done: make(chan struct{}),
		addrs: map[string]string{}, ready: map[string]float64{},
		http: &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: h.Dial}},
	}
	pipe, err := p.cmd.StderrPipe()
	if err != nil {
		return nil, err
	}
	logs := io.Reader(pipe)
	var file *os.File
	if h.Logs != "" {
		file, err = os.OpenFile(filepath.Join(h.Logs, h.Name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return nil, err
		}
		logs = io.TeeReader(pipe, file)
	}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		p.readLog(logs)
		if file != nil {
			file.Close()
		}
		p.err = p.cmd.Wait()
	}()
	for _, what := range listeners {
		if _, err := p.AwaitAddr(ctx, what); err != nil {
			p.Kill()
			return nil, err
		}
	}
	return p, nil
}

// Listen is for a tool that Start or StartTool runs. It listens, and logs the address as Shoal does.
func Listen(ctx context.Context, what, addr string) (net.Listener, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, `{"msg":"listening","what":%q,"addr":%q}`+"\n", what, l.Addr())
	return l, nil
}

// readLog finds the addresses and the finished models in the log.
func (p *Program) readLog(logs io.Reader) {
	lines := bufio.NewScanner(logs)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var l logLine
		_ = json.Unmarshal(lines.Bytes(), &l) // other lines have none of the fields
		p.mu.Lock()
		p.log = append(p.log, lines.Text())
		switch l.Msg {
		case "the model is ready":
			p.ready[l.Model] = l.Seconds
		case "listening":
			p.addrs[l.What] = l.Addr
		}
		p.mu.Unlock()
	}
	_, _ = io.Copy(io.Discard, logs)
}

// Log returns all that the program has logged.
func (p *Program) Log() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.log, "\n") + "\n"
}

// LastLines returns the last lines of the log.
func (p *Program) LastLines() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.log[max(0, len(p.log)-15):], "\n")
}

// ReadyAfter returns the seconds after which all of the models were ready. ok is false if one is not ready yet.
func (p *Program) ReadyAfter(models []string) (seconds float64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range models {
		s, ok := p.ready[m]
		if !ok {
			return 0, false
		}
		seconds = max(seconds, s)
	}
	return seconds, true
}

// Addr returns the address on which it listens.
func (p *Program) Addr() string { return p.addr(p.what) }

func (p *Program) addr(what string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addrs[what]
}

// AwaitAddr waits until the program has logged an address under a name, such as "metrics".
func (p *Program) AwaitAddr(ctx context.Context, what string) (string, error) {
	err := wait.Poll(ctx, func(context.Context) error {
		switch ended := p.Ended(); {
		case p.addr(what) != "":
			return nil
		case ended:
			return wait.Final(fmt.Errorf("%s ended:\n%s", p.name, p.LastLines()))
		}
		return fmt.Errorf("%s has logged no address for %q:\n%s", p.name, what, p.LastLines())
	})
	return p.addr(what), err
}

// Pid returns its process ID.
func (p *Program) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the program has ended.
func (p *Program) Done() <-chan struct{} { return p.done }

// Err returns how the program ended; nil means exit code 0. Call it after Done is closed.
func (p *Program) Err() error { return p.err }

// Ended reports whether the program has ended.
func (p *Program) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Crashed reports whether the program has ended although Signal, Stop and Kill were not called.
func (p *Program) Crashed() bool { return p.Ended() && !p.signalled.Load() }

// Signal sends a signal. It fails if the program has ended.
func (p *Program) Signal(sig os.Signal) error {
	p.signalled.Store(true)
	return p.cmd.Process.Signal(sig)
}

// Stop sends SIGTERM, and kills the program if it still runs after limit. It returns an error unless
// the program has ended in time with exit code 0.
func (p *Program) Stop(limit time.Duration) error {
	defer p.Kill()
	err := p.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(limit):
		return fmt.Errorf("%s does not end within %s of SIGTERM:\n%s", p.name, limit, p.LastLines())
	}
	if err := errors.Join(err, p.err); err != nil {
		return fmt.Errorf("%s ends badly after SIGTERM: %w\n%s", p.name, err, p.LastLines())
	}
	return nil
}

// Kill ends the program at once, and waits for it.
func (p *Program) Kill() {
	_ = p.Signal(os.Kill) // fails only if it has ended
	<-p.done
	p.http.CloseIdleConnections()
}

// Get returns the answer for a path of the admin address. Any status but 200 is an error.
func (p *Program) Get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.addr("admin")+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := p.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("%w; the program's log ends with:\n%s", err, p.LastLines())
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %s", path, p.name, resp.Status, body)
	}
	return body, err
}

// Profile writes a CPU profile of the next seconds to a file. The program needs --pprof.
func (p *Program) Profile(ctx context.Context, seconds int, file string) error {
	raw, err := p.Get(ctx, fmt.Sprint("/debug/pprof/profile?seconds=", seconds))
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, raw, 0o644))
}

// Metric returns the sum of a metric over its labels.
func (p *Program) Metric(ctx context.Context, name string) (int64, error) {
	page, err := p.Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	v, err := probe.Metric(string(page), name)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return int64(v), nil
}

// AwaitChecked waits until a peer has no pending check of a layer whose pieces it has.
func (p *Program) AwaitChecked(ctx context.Context) error {
	return wait.PollEvery(ctx, 10*time.Millisecond, func(ctx context.Context) error {
		n, err := p.Metric(ctx, "shoal_peer_unchecked_layers")
		if n > 0 {
			return fmt.Errorf("%s has not checked %d layers", p.name, n)
		}
		return wait.Final(err)
	})
}

// CPU returns the CPU time of the process in seconds (fields 14 and 15 of stat in proc(5)).
func (p *Program) CPU() (float64, error) {
	raw, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(p.cmd.Process.Pid), "stat"))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(raw[bytes.LastIndexByte(raw, ')')+1:]))
	user, err1 := strconv.ParseFloat(fields[11], 64)
	system, err2 := strconv.ParseFloat(fields[12], 64)
	const ticks = 100 // USER_HZ, which is the same on amd64 and arm64
	return (user + system) / ticks, errors.Join(err1, err2)
}

// Output runs a program until it ends, and decodes the JSON object that it prints into v. v can be nil.
func (h *Place) Output(ctx context.Context, v any, args ...string) error {
	cmd := h.command(args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
	defer stop()
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%s on %s: %w\n%s", strings.Join(args, " "), h.Name, err, stderr.String())
	}
	if v == nil {
		return nil
	}
	return json.Unmarshal(stdout.Bytes(), v)
}
