package yield

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// probeSleep is the time between two wake-ups. 200 wake-ups per second take a thousandth of a CPU. That is
	// enough to notice stalls of a millisecond, even if only one wake-up in fifty stalls.
	probeSleep = 5 * time.Millisecond
	// probeIdle is how often a paused probe checks whether it is needed.
	probeIdle = time.Second
)

// cpuProbe is a Meter for a node without Pods. It measures how long a thread with normal priority waits for a CPU when
// it wakes up. It reads the wait from the kernel (proc_pid_schedstat(5)). It does not measure by how much a sleep
// overruns, because that would include time in the queue of the Go scheduler, which no Pod would wait for.
type cpuProbe struct {
	tid    atomic.Int64 // of its thread; 0 before it runs
	wanted atomic.Bool
	sleeps atomic.Int64
	delay  atomic.Int64 // nanoseconds
	failed atomic.Bool

	lastSleeps int64
	lastDelay  int64
}

func newCPUProbe() *cpuProbe { return new(cpuProbe) }

// Run measures until ctx ends.
func (p *cpuProbe) Run(ctx context.Context) error {
	err := p.measure(ctx)
	p.failed.Store(true)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (p *cpuProbe) measure(ctx context.Context) error {
	// The thread is never unlocked, so that the runtime ends it together with the goroutine: its priority differs from
	// that of the other threads.
	runtime.LockOSThread()
	tid := unix.Gettid()
	p.tid.Store(int64(tid))
	if err := unix.SchedSetAttr(tid, &unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_NORMAL}, 0); err != nil {
		return fmt.Errorf("CPU probe: return to normal priority (this needs CAP_SYS_NICE): %w", err)
	}
	f, err := os.Open(fmt.Sprintf("/proc/self/task/%d/schedstat", tid))
	if err != nil {
		return fmt.Errorf("CPU probe: %w", err)
	}
	defer f.Close()
	var buf [96]byte
	sleep := syscall.NsecToTimespec(int64(probeSleep))
	idle := time.NewTicker(probeIdle)
	defer idle.Stop()
	for ctx.Err() == nil {
		if !p.wanted.Load() {
			select {
			case <-ctx.Done():
			case <-idle.C:
			}
			continue
		}
		// EINTR is harmless: it only shortens the sleep.
		if err := syscall.Nanosleep(&sleep, nil); err != nil && !errors.Is(err, syscall.EINTR) {
			return fmt.Errorf("CPU probe: nanosleep: %w", err)
		}
		n, err := f.ReadAt(buf[:], 0)
		if n == 0 {
			return fmt.Errorf("CPU probe: schedstat: %w", err)
		}
		delay, err := parseRunDelay(buf[:n])
		if err != nil {
			return err
		}
		p.delay.Store(int64(delay))
		p.sleeps.Add(1)
	}
	return nil
}

// Stalls implements Meter. The first call starts the measurement.
func (p *cpuProbe) Stalls(time.Duration) (s Stalls, err error) {
	if p.failed.Load() {
		return s, ErrNoPressure
	}
	if !p.wanted.Swap(true) {
		p.lastSleeps, p.lastDelay = p.sleeps.Load(), p.delay.Load()
		return s, nil
	}
	sleeps, delay := p.sleeps.Load(), p.delay.Load()
	waited, slept := delay-p.lastDelay, (sleeps-p.lastSleeps)*int64(probeSleep)
	if p.lastDelay > 0 && slept > 0 {
		s[CPU] = float64(waited) / float64(waited+slept)
	}
	p.lastSleeps, p.lastDelay = sleeps, delay
	return s, nil
}

// thread returns the ID of the probe's thread, which keeps its priority.
func (p *cpuProbe) thread() int { return int(p.tid.Load()) }

// pause stops the measurement until the next call of Stalls.
func (p *cpuProbe) pause() { p.wanted.Store(false) }
