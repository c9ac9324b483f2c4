package yield

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const priorityEnv = "SHOAL_TEST_PRIORITY"

// runPriorityChild reports whether this process is the child of TestSetPriority. It then changes its priority, which it
// may not be able to restore.
func runPriorityChild() bool {
	if os.Getenv(priorityEnv) == "" {
		return false
	}
	if err := changeAndCheck(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	return true
}

// changeAndCheck starts threads before and after it sets the priority, and checks the priority of all threads.
func changeAndCheck() error {
	block := make(chan struct{})
	defer close(block)
	startThreads := func() {
		started := make(chan struct{})
		for range 8 {
			go func() {
				started <- struct{}{}
				var fds [2]int
				if unix.Pipe(fds[:]) == nil {
					_, _ = unix.Read(fds[0], make([]byte, 1)) // a blocking call keeps a thread
				}
			}()
			<-started
		}
	}
	startThreads()
	priorities := []priority{priorityLow}
	if err := canLeaveIdle(); err == nil {
		priorities = []priority{priorityIdle, priorityNormal, priorityLow, priorityIdle}
	}
	var all threads
	step := func(p priority) error {
		tids, err := listThreads() // a thread that appears later is for the next step
		return errors.Join(err, all.set(p, 0), checkThreads(tids, p))
	}
	for i, p := range priorities {
		if err := step(p); err != nil {
			return err
		}
		startThreads()
		if err := startLateThread(all, priorities[max(i-1, 0)], block); err != nil {
			return err
		}
		if err := step(p); err != nil {
			return err
		}
	}
	return nil
}

// startLateThread leaves a thread that known lacks with the earlier priority, as a slow clone(2) does.
func startLateThread(known threads, earlier priority, block <-chan struct{}) error {
	for {
		started := make(chan int)
		go func() {
			runtime.LockOSThread()
			started <- unix.Gettid()
			<-block
		}()
		tid := <-started
		if _, ok := known[tid]; !ok {
			return setThreadPriority(tid, earlier)
		}
	}
}

// checkThreads returns an error if one of the threads does not have the priority.
func checkThreads(tids []int, p priority) error {
	nice, disk := int32(lowNice), uintptr(ioprioBestEffort<<ioprioClassShift|ioprioLowest)
	if p == priorityNormal {
		nice, disk = 0, ioprioBestEffort<<ioprioClassShift|ioprioNormal
	}
	for _, tid := range tids {
		got, err := unix.SchedGetAttr(tid, 0)
		if errors.Is(err, unix.ESRCH) {
			continue
		}
		if err != nil {
			return err
		}
		if idle := got.Policy == unix.SCHED_IDLE; idle != (p == priorityIdle) || !idle && got.Nice != nice {
			return fmt.Errorf("thread %d of %d, priority %d: %+v", tid, len(tids), p, *got)
		}
		class, _, errno := unix.Syscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, uintptr(tid), 0)
		if errno == unix.ESRCH { // that of canLeaveIdle ends
			continue
		}
		if errno != 0 || class != disk {
			return fmt.Errorf("thread %d: disk priority %#x, %w", tid, class, errno)
		}
	}
	return nil
}

func TestSetPriority(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(wait.Context(t), self)
	cmd.Env = append(os.Environ(), priorityEnv+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// TestCPUProbe: the probe measures if it has the right to, and ends with its context.
func TestCPUProbe(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	p := newCPUProbe()
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	if _, err := p.Stalls(time.Second); err != nil && !errors.Is(err, ErrNoPressure) {
		t.Error(err)
	}
	wait.For(t, "the probe sleeps or fails", func() bool { return p.sleeps.Load() > 0 || p.failed.Load() })
	s, err := p.Stalls(time.Second)
	if s[CPU] < 0 || s[CPU] > 1 || err != nil && !errors.Is(err, ErrNoPressure) {
		t.Errorf("%v, %v", s, err)
	}
	p.pause()
	cancel()
	err = wait.Receive(t, "the probe stops", done)
	if p.sleeps.Load() > 0 && err != nil {
		t.Error(err)
	}
	if _, err := p.Stalls(time.Second); !errors.Is(err, ErrNoPressure) {
		t.Errorf("after its end: %v", err)
	}
}
