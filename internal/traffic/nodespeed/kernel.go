// Package nodespeed finds out what limits a download on a Linux node: its link, its disk, and the memory
// in which data can wait for the disk. Peers and the probes of shoal doctor call it. It only reads the
// kernel's counters.
package nodespeed

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// DirtyLimits are the machine's limits for data that is not on a disk yet, in bytes. They follow the free
// memory. With cgroup v2, a process can have lower ones.
type DirtyLimits struct {
	Background int64 // Linux begins to write
	Hard       int64 // writers stop
	Memory     int64 // free memory and page cache, of which the limits are usually a share
}

// Unthrottled returns how much can be dirty before Linux slows writers down (dirty_freerun_ceiling).
func (l DirtyLimits) Unthrottled() int64 { return (l.Background + l.Hard) / 2 }

// ReadDirtyLimits returns the current limits.
func ReadDirtyLimits() (DirtyLimits, error) {
	raw, err := os.ReadFile("/proc/vmstat")
	if err != nil {
		return DirtyLimits{}, err
	}
	return parseDirtyLimits(string(raw), int64(os.Getpagesize()))
}

func parseDirtyLimits(vmstat string, pageSize int64) (l DirtyLimits, err error) {
	for line := range strings.Lines(vmstat) {
		switch name, pages, _ := strings.Cut(line, " "); name {
		case "nr_dirty_background_threshold":
			l.Background = count(pages) * pageSize
		case "nr_dirty_threshold":
			l.Hard = count(pages) * pageSize
		case "nr_free_pages", "nr_active_file", "nr_inactive_file":
			l.Memory += count(pages) * pageSize
		}
	}
	if l.Hard == 0 {
		return DirtyLimits{}, errors.New("/proc/vmstat has no limit for dirty pages")
	}
	return l, nil
}

// count returns 0 for all but positive numbers.
func count(text string) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return 0
	}
	return max(n, 0)
}

// linkRate returns the speed of the interface with an IP address, in bytes per second. It is 0 if the
// interface reports none, as in many virtual machines.
func linkRate(ip string) int64 {
	interfaces, _ := net.Interfaces() // each error means that the speed is not known
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, addr := range addrs {
			if own, ok := addr.(*net.IPNet); ok && own.IP.Equal(net.ParseIP(ip)) {
				megabits, _ := os.ReadFile(filepath.Join("/sys/class/net", i.Name, "speed"))
				return count(string(megabits)) * 1e6 / 8
			}
		}
	}
	return 0
}
