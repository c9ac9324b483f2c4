// Package program runs the programs that a benchmark measures, and reads their logs, their admin addresses, and their entries in
// /proc. The benchmarks and the soak test call it.
//
// A program runs until Kill. The caller makes sure that it also ends when the benchmark is killed.
package program

import (
	"bufio"
	"bytes"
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
	"time"

	"github.com/shoal-project/shoal/internal/testkit/probe"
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
	place *Place
	cmd   *exec.Cmd
	http  *http.Client  // for its admin address
	up    chan struct{} // closed when it listens
	done  chan struct{} // closed when it has ended
	err   error         // how it ended

	mu    sync.Mutex
	what  string
	bare  bool // it has no admin address
	addr  string
	admin string
	ready map[string]float64 // seconds until each model was ready, by name
	tail  []string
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
	return h.launch(ctx, what, false, args...)
}

// StartTool is like Start, for a program without an admin address.
func (h *Place) StartTool(ctx context.Context, what string, args ...string) (*Program, error) {
	return h.launch(ctx, what, true, args...)
}

func (h *Place) command(args ...string) *exec.Cmd {
	if h.Command != nil {
		return h.Command(args...)
	}
	return exec.Command(args[0], args[1:]...) //nolint:noctx // ended by its owner
}

func (h *Place) launch(ctx context.Context, what string, bare bool, args ...string) (*Program, error) {
	p := &Program{
		place: h, cmd: h.command(args...), what: what, bare: bare, up: make(chan struct{}), done: make(chan struct{}), ready: map[string]float64{},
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
	select {
	case <-p.up:
		return p, nil
	case <-p.done:
		return nil, fmt.Errorf("%s on %s ended:\n%s", what, h.Name, p.LastLines())
	case <-ctx.Done():
		p.Kill()
		return nil, ctx.Err()
	}
}

// readLog finds the addresses and the finished models in the log.
func (p *Program) readLog(logs io.Reader) {
	lines := bufio.NewScanner(logs)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var l logLine
		_ = json.Unmarshal(lines.Bytes(), &l) // other lines have none of the fields
		p.mu.Lock()
		p.tail = append(p.tail, lines.Text())
		p.tail = p.tail[max(0, len(p.tail)-15):]
		was := p.listens()
		switch {
		case l.Msg == "the model is ready":
			p.ready[l.Model] = l.Seconds
		case l.Msg == "listening" && l.What == p.what:
			p.addr = l.Addr
		case l.Msg == "listening" && l.What == "admin":
			p.admin = l.Addr
		}
		if !was && p.listens() {
			close(p.up)
		}
		p.mu.Unlock()
	}
	_, _ = io.Copy(io.Discard, logs)
}

func (p *Program) listens() bool { return p.addr != "" && (p.bare || p.admin != "") }

// LastLines returns the last lines of the log.
func (p *Program) LastLines() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.tail, "\n")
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
func (p *Program) Addr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addr
}

// Pid returns its process ID.
func (p *Program) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the program has ended.
func (p *Program) Done() <-chan struct{} { return p.done }

// Err returns how the program ended; nil means exit code 0. Call it after Done is closed.
func (p *Program) Err() error { return p.err }

// Kill ends the program at once, and waits for it.
func (p *Program) Kill() {
	_ = p.cmd.Process.Kill() // fails only if it has ended
	<-p.done
	p.http.CloseIdleConnections()
}

// Get returns the answer for a path of the admin address.
func (p *Program) Get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.admin+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := p.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("%w; the program's log ends with:\n%s", err, p.LastLines())
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

// Metric returns the sum of a metric over its labels.
func (p *Program) Metric(ctx context.Context, name string) (int64, error) {
	page, err := p.Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	v, err := probe.Metric(string(page), name)
	if err != nil {
		return 0, fmt.Errorf("%s on %s: %w", p.what, p.place.Name, err)
	}
	return int64(v), nil
}

// AwaitChecked waits until a peer has verified the SHA-256 of every layer whose pieces it has.
func (p *Program) AwaitChecked(ctx context.Context) error {
	for {
		n, err := p.Metric(ctx, "shoal_peer_unchecked_layers")
		if err != nil || n == 0 {
			return err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-p.done:
			return fmt.Errorf("%s on %s ended:\n%s", p.what, p.place.Name, p.LastLines())
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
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
