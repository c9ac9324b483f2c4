package nodespeed

import (
	"strings"
	"sync"
)

// Speeds describe a node. Each is 0 if it is not known.
type Speeds struct {
	// WriteRate is that of the disk for large files, and LinkRate that of the link, in bytes per second.
	WriteRate int64 `json:"writeRate,omitempty"`
	LinkRate  int64 `json:"linkRate,omitempty"`
	// WriteCache is how many bytes can wait in memory before the disk slows a download down.
	WriteCache int64 `json:"writeCache,omitempty"`
}

const (
	// An interval counts if the disk has written leastBytes, in requests of leastRequest on average. Logs and
	// databases keep a disk busy with small requests, which says nothing about models.
	leastBytes, leastRequest = 8 << 20, 64 << 10
	// The rate is known after enoughBytes, because cloud volumes allow short bursts. It is that of about the last
	// recentBytes, because their speed can be changed.
	enoughBytes, recentBytes = 256 << 20, 16 << 30
)

// Meter estimates a disk's rate from what all programs write to it: the bytes, divided by the time for
// which the disk was busy. Its zero value is ready, and safe for concurrent use.
type Meter struct {
	linkOnce sync.Once
	linkRate int64

	mu            sync.Mutex
	last          counters
	bytes, busyMS int64 // of the intervals that count
}

// Read returns the speeds of the disk with a folder, and of the link with an IP address. Call it every few
// seconds with the same arguments. The first interval begins at the start of the machine.
func (m *Meter) Read(dir, ip string) Speeds {
	m.linkOnce.Do(func() { m.linkRate = linkRate(ip) })
	limits, _ := ReadDirtyLimits() // zero if they are not known
	m.mu.Lock()
	defer m.mu.Unlock()
	return Speeds{WriteRate: m.observe(parseCounters(diskStat(dir))), LinkRate: m.linkRate, WriteCache: limits.Unthrottled()}
}

// observe ends an interval, and returns the rate.
func (m *Meter) observe(now counters) int64 {
	bytes, busyMS := now.bytes-m.last.bytes, now.busyMS-m.last.busyMS
	isLarge := bytes >= max(leastBytes, leastRequest*(now.writes-m.last.writes))
	mostlyWrote := now.writeMS-m.last.writeMS >= 4*(now.readMS-m.last.readMS)
	if m.last = now; isLarge && mostlyWrote && busyMS > 0 { // the times wrap around after 49 days
		m.bytes, m.busyMS = m.bytes+bytes, m.busyMS+busyMS
	}
	for m.bytes > recentBytes {
		m.bytes, m.busyMS = m.bytes/2, m.busyMS/2
	}
	if m.bytes < enoughBytes || m.busyMS == 0 {
		return 0
	}
	return m.bytes * 1000 / m.busyMS
}

// counters are from the file stat of a block device (Documentation/block/stat.rst of Linux).
type counters struct {
	writes, bytes   int64
	readMS, writeMS int64 // summed over all requests
	busyMS          int64
}

func parseCounters(stat string) counters {
	const sector = 512
	f := strings.Fields(stat)
	if len(f) < 10 {
		return counters{}
	}
	return counters{
		readMS: count(f[3]), writes: count(f[4]), bytes: count(f[6]) * sector, writeMS: count(f[7]), busyMS: count(f[9]),
	}
}
