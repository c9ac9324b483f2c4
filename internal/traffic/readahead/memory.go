package readahead

import (
	"cmp"
	"sync"
	"sync/atomic"
)

// Memory holds the ranges of open files, which get equal shares of it. Beyond that, each may always
// have one range. Without Caller.Memory, the files of a Tuner have their own.
type Memory struct {
	Bytes int

	files atomic.Int64
	held  atomic.Int64 // bytes
	spare sync.Pool    // of *[]byte
}

// memoryFor returns the Memory of a file. shared may be nil.
func (t *Tuner) memoryFor(shared *Memory) *Memory {
	if shared != nil && !t.limits.isFixed() {
		return shared
	}
	return &t.memory
}

// hasRoom reports whether the file may request n more bytes. The files of its Tuner have at most
// Limits.Total usual ranges.
func (r *readAhead) hasRoom(n int) bool {
	t, m := r.tuner, r.memory
	t.mu.Lock()
	defer t.mu.Unlock()
	ofTuner := max(t.limits.Total, t.limits.Most) * r.file.RangeBytes
	all := cmp.Or(m.Bytes, ofTuner)
	share := min(ofTuner/t.blobs, all/int(m.files.Load()))
	return r.held+n <= share && int(m.held.Load())+n <= all
}

func (m *Memory) take(n int) []byte {
	m.held.Add(int64(n))
	if buf, ok := m.spare.Get().(*[]byte); ok && len(*buf) == n {
		return *buf
	}
	return make([]byte, n)
}

func (m *Memory) give(buf []byte) {
	m.held.Add(-int64(len(buf)))
	m.spare.Put(&buf)
}
