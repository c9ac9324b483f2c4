package fill

import (
	"cmp"
	"context"
	"io/fs"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// maxWindow is the largest window in bytes. It holds the three segments of 256 MiB that a node fetches at once, and
	// one that arrives.
	maxWindow = 1 << 30
	// memoryWindow is the size in bytes of a window for which the disk has no room. It holds a long piece.
	memoryWindow = 16 << 20
	// windowMemory is how many bytes all windows in memory have together: half of what the mirror's Pod requests.
	windowMemory = 128 << 20
	// fileWindowMemory is the same for Files, so that the clients of the shared endpoint take none from nodes.
	fileWindowMemory = 128 << 20
)

// createWindow returns a window for a blob: on the disk if possible, otherwise in memory. The error may be a *fullError
// or a *cachedisk.Error.
func (c *Cache) createWindow(ctx context.Context, f *fill, info upstreams.BlobInfo) (*window, error) {
	if capacity := c.draftMemory.reservedFor(f); capacity > 0 {
		return c.createDraftWindow(info, capacity)
	}
	w := &window{hasRanges: info.Ranges}
	scratch, capacity, err := c.createScratch(ctx, f.key, info.Size)
	switch {
	case err == nil:
		w.buffer, w.capacity, w.onDisk = scratch, capacity, true
	case !mustPass(c.health.Note(err)):
		return nil, err
	default:
		w.capacity = max(1, min(info.Size, memoryWindow))
		memory := c.windowMemory
		if f.file != nil {
			memory = c.fileWindowMemory
		}
		if !memory.TryAcquire(w.capacity) {
			if f.file == nil {
				c.fullness.noteRefusal(time.Now())
			}
			return nil, cmp.Or(c.health.Err(), c.fullError())
		}
		w.buffer = &memoryBuffer{bytes: make([]byte, w.capacity), free: func([]byte) error {
			memory.Release(w.capacity)
			return nil
		}}
	}
	w.plan = newWindowPlan(info.Size, w.capacity, c.cfg.RangeSize)
	return w, nil
}

// createScratch makes room on the disk for the window of a blob of size bytes. The window takes half of the room that
// idle blobs can give, because other blobs need windows too.
func (c *Cache) createScratch(ctx context.Context, key store.Key, size int64) (scratch *store.Scratch, capacity int64, err error) {
	if c.isDiskAvoided() {
		return nil, 0, store.ErrNoSpace
	}
	c.makingRoom.Lock()
	defer c.makingRoom.Unlock()
	room, err := c.store.Headroom()
	if err != nil {
		return nil, 0, err
	}
	limit := c.mayEvict(key)
	room += bytesOf(c.occupants(), min(limit, idleDesired))
	capacity = windowSize(size, room)
	if err := c.makeRoom(ctx, capacity, limit, store.Key{}); err != nil {
		return nil, 0, err
	}
	scratch, err = c.store.CreateScratch(ctx, capacity)
	return scratch, capacity, err
}

// windowSize returns the size of the window on disk for a blob, if the disk can give `room` bytes. With too little
// room, it is the smallest useful size, which may not fit.
func windowSize(blob, room int64) int64 {
	smallest := min(memoryWindow, gapPieces*model.PieceLength(blob))
	return max(1, min(blob, maxWindow, max(smallest, room/2)))
}

// memoryBuffer is a windowBuffer in memory.
type memoryBuffer struct {
	free func([]byte) error

	mu    sync.RWMutex
	bytes []byte // nil after Close: a client that hangs must not keep the memory
}

// ReadAt implements io.ReaderAt.
func (b *memoryBuffer) ReadAt(p []byte, off int64) (int, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.bytes == nil {
		return 0, fs.ErrClosed
	}
	return copy(p, b.bytes[off:]), nil
}

// WriteAt implements io.WriterAt.
func (b *memoryBuffer) WriteAt(p []byte, off int64) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes == nil {
		return 0, fs.ErrClosed
	}
	return copy(b.bytes[off:], p), nil
}

// Close implements io.Closer.
func (b *memoryBuffer) Close() (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes != nil {
		err = b.free(b.bytes)
	}
	b.bytes = nil
	return err
}
