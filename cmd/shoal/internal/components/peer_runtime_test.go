//go:build linux

package components

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

func TestCalmMonitorChangesOneOtherThread(t *testing.T) {
	err := calmMonitor()
	if errors.Is(err, fs.ErrPermission) {
		return // without CAP_SYS_NICE, it cannot even read the other threads' values
	}
	threads, globErr := filepath.Glob("/proc/self/task/*")
	if err := errors.Join(err, globErr); err != nil {
		t.Fatal(err)
	}
	var changed []string
	for _, thread := range threads {
		id := filepath.Base(thread)
		if slack, _ := os.ReadFile("/proc/" + id + "/timerslack_ns"); string(slack) == "1000000\n" {
			changed = append(changed, id)
		}
	}
	if len(changed) == 0 || changed[0] == strconv.Itoa(os.Getpid()) {
		t.Errorf("the threads %v have the new slack, of %v", changed, threads)
	}
}
