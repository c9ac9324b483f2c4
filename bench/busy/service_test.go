package busy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// helperEnv is the environment variable with which the test binary runs a helper instead of the tests.
const helperEnv = "SHOAL_BENCH_HELPER"

// helpers are programs that must be separate processes. They end when their stdin is closed.
var helpers = map[string]func(ctx context.Context, args []string) error{
	"service": runService,
	"load":    runLoad,
	"busy":    runBusy,
	"bursts":  runBursts,
	"steps":   runSteps,
	"hog":     runHog,
	"pull":    runPull,
}

// runHelper runs a helper until stdin is closed.
func runHelper(name string, args []string) error {
	run, ok := helpers[name]
	if !ok {
		return fmt.Errorf("%s=%q: no such helper", helperEnv, name)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	return run(ctx, args)
}

// helper returns a command that runs a helper. It ends when the returned Closer is closed.
func helper(b *testing.B, name string, args ...string) (*exec.Cmd, io.Closer) {
	b.Helper()
	self, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.CommandContext(wait.Within(b, patience), self, args...)
	cmd.Env = append(os.Environ(), helperEnv+"="+name)
	cmd.Stderr = os.Stderr
	cmd.WaitDelay = 10 * time.Second
	stdin, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	return cmd, stdin
}

// runService simulates a server for a model. For each request, it reads random parts of the file args[0], and uses some CPU for them. It
// prints its address.
func runService(ctx context.Context, args []string) error {
	f, err := os.Open(args[0])
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		buf := make([]byte, 64<<10)
		var sum int
		for range 16 {
			if _, err := f.ReadAt(buf, rand.Int64N(info.Size()-int64(len(buf)))); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			for _, c := range buf {
				sum = sum*31 + int(c) + 1
			}
		}
		fmt.Fprintln(w, sum)
	})}
	fmt.Println(l.Addr())
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	if err := server.Serve(l); ctx.Err() == nil {
		return err
	}
	return nil
}

// minRequests is the number of requests that runLoad sends at least.
const minRequests = 200

// runLoad sends 100 requests per second to args[0] until ctx ends. It prints the response times as a JSON array of nanoseconds. Each is
// measured from the time at which the request should have been sent, so that a late request counts in full.
func runLoad(ctx context.Context, args []string) error {
	if err := runFirst(); err != nil {
		return err
	}
	var (
		mu      sync.Mutex
		took    []time.Duration
		failed  error
		running sync.WaitGroup
	)
	ask := func(due time.Time) error {
		req, err := http.NewRequestWithContext(context.WithoutCancel(ctx), http.MethodGet, args[0], nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s %w", resp.Status, err)
		}
		mu.Lock()
		took = append(took, time.Since(due))
		mu.Unlock()
		return nil
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for asked := 0; ctx.Err() == nil || asked < minRequests; asked++ {
		due := <-tick.C
		running.Go(func() {
			if err := ask(due); err != nil {
				mu.Lock()
				failed = err
				mu.Unlock()
			}
		})
	}
	running.Wait()
	if failed != nil {
		return failed
	}
	return json.NewEncoder(os.Stdout).Encode(took)
}

// runBusy keeps a CPU busy until ctx ends, but only while no other process needs it.
func runBusy(ctx context.Context, _ []string) error {
	if err := schedule(unix.SchedAttr{Policy: unix.SCHED_IDLE}); err != nil {
		return err
	}
	for ctx.Err() == nil {
	}
	return nil
}

// runFirst gives this process precedence over all others, as if it had its own machine.
func runFirst() error { return schedule(unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1}) }

// schedule sets the scheduling policy of all threads of this process (sched(7)).
func schedule(attr unix.SchedAttr) error {
	attr.Size = unix.SizeofSchedAttr
	tids, err := ownThreads()
	if err != nil {
		return err
	}
	for _, tid := range tids {
		if err := unix.SchedSetAttr(tid, &attr, 0); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("priority of a helper: %w", err)
		}
	}
	return nil
}

func ownThreads() (tids []int, err error) {
	entries, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		tid, err := strconv.Atoi(e.Name())
		if err != nil {
			return nil, err
		}
		tids = append(tids, tid)
	}
	return tids, nil
}

// service is a running runService.
type service struct {
	url string
	pid int
}

func startService(b *testing.B) *service {
	b.Helper()
	at := filepath.Join(b.TempDir(), "data")
	check(b, os.WriteFile(at, make([]byte, 64<<20), 0o644))
	cmd, end := helper(b, "service", at)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		end.Close()
		_ = cmd.Wait()
	})
	addr, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		b.Fatalf("the service prints no address: %v", err)
	}
	return &service{"http://" + strings.TrimSpace(addr), cmd.Process.Pid}
}

// latencies are sorted response times.
type latencies []time.Duration

func (l latencies) quantile(q float64) time.Duration { return l[int(float64(len(l))*q)] }

// load sends requests to the service until finish is called, which returns the response times.
func (s *service) load(b *testing.B) (finish func() latencies) {
	b.Helper()
	cmd, end := helper(b, "load", s.url)
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	awaitEnd := sync.OnceValue(func() error {
		end.Close()
		return cmd.Wait()
	})
	b.Cleanup(func() { _ = awaitEnd() })
	return func() latencies {
		b.Helper()
		if err := awaitEnd(); err != nil {
			b.Fatalf("the load: %v", err)
		}
		var l latencies
		if err := json.Unmarshal(stdout.Bytes(), &l); err != nil {
			b.Fatal(err)
		}
		slices.Sort(l)
		return l
	}
}
