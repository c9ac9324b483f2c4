package packing

import (
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// Progress is the progress of a packing or copy. Done, Reused and Total are in bytes.
type Progress struct {
	// Done counts the bytes that were read and sent. Reused counts those that the registry already had. They add up to
	// Total in the end.
	Done, Reused, Total int64
	// PerSecond is the rate of Done in bytes per second. The hub measures it.
	PerSecond int64
	// Flow says which step is the slowest. Jobs report it, and the hub measures it for its own work.
	Flow flowmeter.Flow
	// Revision is the revision of the source, "" until it is known.
	Revision string
	// WaitsFor is what a packing waits for, "" while it works.
	WaitsFor string
	// Pause says why the source sends nothing and until when, or is "". Jobs report it, and the hub notes it for its own work.
	Pause string
	// Warnings has a line for each of the first warnings. The log has all of them.
	Warnings string
	// Layers has a line for each of the first large layers that the registry has: its digest and its size.
	Layers string
	// Table is a file table in the registry that describes large ones of them, or "". See table.go.
	Table digest.Digest
}

const (
	// maxLayersBytes limits Progress.Layers to about 400 layers. The others are copied with the image.
	maxLayersBytes = 32 << 10
	// minListedLayer is the size from which Progress.Layers lists a layer.
	minListedLayer = 1 << 20
)

// FinishedLayers returns the layers of p.Layers.
func (p Progress) FinishedLayers() []ocispec.Descriptor {
	layers, _ := parseLayers(p.Layers) // reports were validated
	return layers
}

// parseLayers returns the layers of Progress.Layers.
func parseLayers(lines string) (layers []ocispec.Descriptor, err error) {
	if len(lines) > maxLayersBytes {
		return nil, fmt.Errorf("a list of layers has more than %d bytes", maxLayersBytes)
	}
	for line := range strings.Lines(lines) {
		name, size, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: digest.Digest(name)}
		if desc.Size, err = strconv.ParseInt(size, 10, 64); err != nil || desc.Size < 0 || desc.Digest.Validate() != nil {
			return nil, fmt.Errorf("%.100q is not the digest and the size of a layer", line)
		}
		layers = append(layers, desc)
	}
	return layers, nil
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
	defer l.mu.Unlock() // a report must not overtake a later one, which may have more layers
	before := l.layers[p.Layer]
	l.layers[p.Layer] = p
	l.add(before, -1)
	l.add(p, 1)
	if before.Size == 0 {
		l.size += p.Size
	}
	l.report(l.currentLocked())
}

func (l *layerProgress) add(p publish.Progress, sign int64) {
	if p.Reused {
		l.sum.Reused += sign * p.Done
	} else {
		l.sum.Done += sign * p.Done
	}
}

// finish reports a layer that the registry has.
func (l *layerProgress) finish(layer ocispec.Descriptor) {
	line := fmt.Sprintf("%s %d\n", layer.Digest, layer.Size)
	l.mu.Lock()
	defer l.mu.Unlock()
	if layer.Size >= minListedLayer && len(l.sum.Layers)+len(line) <= maxLayersBytes {
		l.sum.Layers += line
		l.report(l.currentLocked())
	}
}

// waitFor reports what the packing waits for, or "" when it goes on.
func (l *layerProgress) waitFor(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sum.WaitsFor = what
	l.report(l.currentLocked())
}

// setTable reports a file table of finished layers.
func (l *layerProgress) setTable(table digest.Digest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sum.Table = table
	l.report(l.currentLocked())
}

func (l *layerProgress) current() Progress {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.currentLocked()
}

func (l *layerProgress) currentLocked() Progress {
	sum := l.sum
	sum.Total = max(sum.Total, l.size) // layers are larger than their files: they have headers
	return sum
}

// warn logs a warning, and reports it.
func (l *layerProgress) warn(text string) {
	if l.log != nil {
		l.log.Warn(text)
	}
	line := conditions.Shorten(strings.ToValidUTF8(strings.ReplaceAll(text, "\n", " "), "")) + "\n"
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sum.Warnings)+len(line) <= maxWarningBytes {
		l.sum.Warnings += line
	}
	l.report(l.currentLocked())
}
