package packing

import (
	"log/slog"
	"strings"
	"sync"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/model/publish"
)

// Progress is the progress of a packing or copy. Done, Reused and Total are in bytes.
type Progress struct {
	// Done counts the bytes that were read and sent. Reused counts those that the registry already had. They add up to
	// Total in the end.
	Done, Reused, Total int64
	// PerSecond is the rate of Done in bytes per second. The hub measures it.
	PerSecond int64
	// Revision is the revision of the source, "" until it is known.
	Revision string
	// WaitsFor is what a packing waits for, "" while it works.
	WaitsFor string
	// Warnings has a line for each of the first warnings. The log has all of them.
	Warnings string
}

// maxWarningBytes limits Progress.Warnings.
const maxWarningBytes = 8 << 10

// layerProgress adds up the progress of the layers that package publish reports.
type layerProgress struct {
	report func(Progress)
	log    *slog.Logger // may be nil

	mu     sync.Mutex
	layers map[int]publish.Progress
	size   int64 // of the layers that have been reported
	sum    Progress
}

func newLayerProgress(report func(Progress), log *slog.Logger) *layerProgress {
	return &layerProgress{report: report, log: log, layers: map[int]publish.Progress{}}
}

// update takes the progress of one layer, and reports the sum.
func (l *layerProgress) update(p publish.Progress) {
	l.mu.Lock()
	before := l.layers[p.Layer]
	l.layers[p.Layer] = p
	l.add(before, -1)
	l.add(p, 1)
	if before.Size == 0 {
		l.size += p.Size
	}
	sum := l.sum
	sum.Total = max(sum.Total, l.size) // layers are larger than their files: they have headers
	l.mu.Unlock()
	l.report(sum)
}

func (l *layerProgress) add(p publish.Progress, sign int64) {
	if p.Reused {
		l.sum.Reused += sign * p.Done
	} else {
		l.sum.Done += sign * p.Done
	}
}

// warn logs a warning, and reports it.
func (l *layerProgress) warn(text string) {
	if l.log != nil {
		l.log.Warn(text)
	}
	line := conditions.Shorten(strings.ToValidUTF8(strings.ReplaceAll(text, "\n", " "), "")) + "\n"
	l.mu.Lock()
	if len(l.sum.Warnings)+len(line) <= maxWarningBytes {
		l.sum.Warnings += line
	}
	sum := l.sum
	sum.Total = max(sum.Total, l.size)
	l.mu.Unlock()
	l.report(sum)
}
