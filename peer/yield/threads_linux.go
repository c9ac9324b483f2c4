package yield

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	lowNice = 10
	// Values for ioprio_set(2): the best-effort class, and its default and lowest levels.
	ioprioClassShift = 13
	ioprioBestEffort = 2
	ioprioNormal     = 4
	ioprioLowest     = 7
	ioprioWhoProcess = 1
	// maxPasses limits how often the list of threads is read. A thread may start another one before its priority is
	// set.
	maxPasses = 10
)

// set sets the CPU priority of all threads of this process other than `except`. Unless p is priorityNormal, the
// threads also get the lowest disk priority of the best-effort class. New threads inherit both. On Linux, both are
// properties of a thread (setpriority(2), "C library/kernel differences").
//
// clone(2) copies the priority before it lists the new thread. A thread can therefore appear with the earlier priority
// after set has returned. The next call corrects it.
//
// The CPU priority has an effect only among the threads of a cgroup. On Kubernetes, each Pod has its own cgroup, and
// CPU time is divided between cgroups by their weights. The disk priority has an effect with the bfq I/O scheduler
// (mq-deadline considers only the class). It does not affect data that the kernel writes back from the page cache.
func (t *threads) set(p priority, except int) error {
	for range maxPasses {
		tids, err := listThreads()
		if err != nil {
			return err
		}
		before, added := *t, false
		*t = threads{}
		for _, tid := range tids {
			(*t)[tid] = p
			if has, known := before[tid]; known && has == p || tid == except {
				continue
			}
			if err := setThreadPriority(tid, p); err != nil {
				return err
			}
			added = true
		}
		if !added {
			return nil
		}
	}
	return nil
}

func setThreadPriority(tid int, p priority) error {
	attr := &unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_NORMAL, Nice: lowNice}
	disk := ioprioBestEffort<<ioprioClassShift | ioprioLowest
	switch p {
	case priorityIdle:
		attr.Policy = unix.SCHED_IDLE
	case priorityNormal:
		attr.Nice, disk = 0, ioprioBestEffort<<ioprioClassShift|ioprioNormal
	}
	if err := unix.SchedSetAttr(tid, attr, 0); err != nil && !errors.Is(err, unix.ESRCH) { // the thread may have ended
		return fmt.Errorf("set the CPU priority of thread %d: %w", tid, err)
	}
	_, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, uintptr(tid), uintptr(disk))
	if errno != 0 && errno != unix.ESRCH {
		return fmt.Errorf("set the disk priority of thread %d: %w", tid, errno)
	}
	return nil
}

// canLeaveIdle returns an error if a thread with priorityIdle cannot get a higher priority again. That needs
// CAP_SYS_NICE, as does the way from priorityLow to priorityNormal, which it tries first: a thread that is stuck in
// priorityIdle would make threads.set fail.
func canLeaveIdle() error {
	answer := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked, so that the runtime ends the thread together with the goroutine
		for _, p := range []priority{priorityLow, priorityNormal, priorityIdle, priorityLow} {
			if err := setThreadPriority(unix.Gettid(), p); err != nil {
				answer <- err
				return
			}
		}
		answer <- nil
	}()
	return <-answer
}

func listThreads() ([]int, error) {
	entries, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return nil, fmt.Errorf("the threads of this process: %w", err)
	}
	var tids []int
	for _, e := range entries {
		if tid, err := strconv.Atoi(e.Name()); err == nil {
			tids = append(tids, tid)
		}
	}
	return tids, nil
}
