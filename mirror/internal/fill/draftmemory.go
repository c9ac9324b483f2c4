package fill

import (
	"sync"

	"github.com/shoal-project/shoal/internal/model"
)

const (
	// fullSegments is how many segments a window holds: the three that a node fetches at once, and one that arrives.
	fullSegments = 4
	// shortSegments is the same when memory is scarce: one that nodes fetch, and one that arrives.
	shortSegments = 2
)

// segmentsWindow returns the size of a window for n segments of a file.
func segmentsWindow(size, n int64) int64 { return min(size, n*model.SegmentLength(size)) }

// chooseDraftWindow returns the size of the window for a file of `size` bytes. `free` bytes of memory are unused, and the
// windows of the file's model have `own` bytes. If the capacity is 0, the file waits for those windows, or uses the disk.
//
// A window leaves at least as much free as it takes, so that the next model finds room. Only the first window of a model
// may take the rest. With 2 GiB and shards of 5 GB, a model gets 1 GiB and 512 MiB, and its third shard waits. A second
// model gets 512 MiB, and a third one uses the disk.
func chooseDraftWindow(size, free, own int64) (capacity int64, waits bool) {
	full, short := segmentsWindow(size, fullSegments), segmentsWindow(size, shortSegments)
	switch {
	case 2*full <= free:
		return full, false
	case 2*short <= free, own == 0 && short <= free:
		return short, false
	}
	return 0, short <= free+own // otherwise it would wait for the windows of other models
}

// draftMemory divides Config.DraftMemory among models. Each model is an upstream of its own.
type draftMemory struct {
	mu       sync.Mutex
	total    int64
	reserved map[*fill]int64
	released chan struct{} // closed and replaced when memory comes back
}

func newDraftMemory(total int64) *draftMemory {
	return &draftMemory{total: total, reserved: map[*fill]int64{}, released: make(chan struct{})}
}

// reserve takes the memory for the window of f, and returns its size, or 0. If `released` is not nil, the caller waits
// for it and tries again.
func (m *draftMemory) reserve(f *fill, size int64) (capacity int64, released <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	free, own := m.total, int64(0)
	for other, n := range m.reserved {
		free -= n
		if other.repo.Upstream == f.repo.Upstream {
			own += n
		}
	}
	capacity, waits := chooseDraftWindow(size, free, own)
	if waits {
		return 0, m.released
	}
	if capacity > 0 {
		m.reserved[f] = capacity
	}
	return capacity, nil
}

// reservedFor returns how many bytes f has.
func (m *draftMemory) reservedFor(f *fill) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reserved[f]
}

// release takes back what f has, if anything.
func (m *draftMemory) release(f *fill) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.reserved[f] > 0 {
		delete(m.reserved, f)
		close(m.released)
		m.released = make(chan struct{})
	}
}
