package fill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// The large files of a draft pass through memory (ADR 53). Pods wait for them, so the disk must not set the pace.
// A stored copy would also be useless once the image is packed. Later nodes get the bytes from their neighbours.

const (
	// minPassingDraft is the size of the smallest file that nodes share. Each node reads a smaller one from the mirror.
	minPassingDraft = 4 << 20
	// draftRanges is how many ranges fit a window at least, for sources whose single connections are slow.
	draftRanges = 32
)

// reserveDraftMemory reports whether a blob is a large file of a draft, and has got memory for a window. It may wait for
// other files of the same model, as long as somebody asks for the blob.
func (c *Cache) reserveDraftMemory(ctx context.Context, f *fill, size int64) (bool, error) {
	if !draft.Is(f.repo.Upstream) || size < minPassingDraft {
		return false, nil
	}
	for {
		capacity, released := c.draftMemory.reserve(f, size)
		if released == nil {
			return capacity > 0, nil
		}
		concurrent.Sleep(ctx, windowIdleTime, released)
		c.mu.Lock()
		isUnused := f.users == 1 && time.Since(f.lastUsed) > time.Second
		c.mu.Unlock()
		if isUnused || ctx.Err() != nil {
			return false, errors.Join(ErrWindowUnused, context.Cause(ctx))
		}
	}
}

// createDraftWindow returns a window in the memory that was reserved for it.
func (c *Cache) createDraftWindow(info upstreams.BlobInfo, capacity int64) (*window, error) {
	// Outside of Go's heap, the memory goes back at once, and does not let the garbage grow by as much again.
	bytes, err := unix.Mmap(-1, 0, int(capacity), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("get %d bytes of memory for a draft: %w", capacity, err)
	}
	plan := newWindowPlan(info.Size, capacity, min(c.cfg.RangeSize, capacity/draftRanges))
	plan.isShort = capacity < segmentsWindow(info.Size, fullSegments)
	buffer := &memoryBuffer{bytes: bytes, free: unix.Munmap}
	return &window{buffer: buffer, capacity: capacity, hasRanges: info.Ranges, plan: plan}, nil
}

// passedSegments returns the size of a file of a draft, and the hashes that are known from segment number `from` on.
// A later node needs only these, and must not wait for a window.
func (c *Cache) passedSegments(ctx context.Context, repo upstreams.Repository, d digest.Digest, from int) (model.SegmentList, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return model.SegmentList{}, err
	}
	out := model.SegmentList{From: from}
	if out.Size, err = c.Stat(ctx, repo, d); err != nil {
		return model.SegmentList{}, err
	}
	for len(out.Segments) < maxSegments {
		s, ok := c.knownSegment(up.BlobKey(d), out.Size, from+len(out.Segments))
		if !ok {
			break
		}
		out.Segments = append(out.Segments, s)
	}
	return out, nil
}
