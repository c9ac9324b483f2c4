//go:build linux

package components

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"
)

// monitorSlack is by how much Linux may delay the timers of the Go runtime's monitor thread.
const monitorSlack = time.Millisecond

// calmMonitor lets the runtime's monitor thread (sysmon) wake up once in a millisecond, instead of every 70 µs. That thread
// gives the CPU of each longer system call to another thread. A peer's calls copy 256 KiB and seldom block, so this only
// costs context switches. A call that does block now keeps its CPU for up to 2 ms.
//
// The runtime has no setting for this. The change needs CAP_SYS_NICE; see proc_pid_timerslack_ns(5).
func calmMonitor() error {
	threads, err := os.Open("/proc/self/task")
	if err != nil {
		return err
	}
	defer threads.Close()
	// Linux lists threads in the order of their start, and the monitor is the first that the runtime starts.
	ids, err := threads.Readdirnames(2)
	if len(ids) < 2 {
		return errors.Join(errors.New("the monitor thread is not listed"), err)
	}
	slack := strconv.FormatInt(monitorSlack.Nanoseconds(), 10)
	return os.WriteFile(fmt.Sprintf("/proc/%s/timerslack_ns", ids[1]), []byte(slack), 0)
}
