package fill

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// The manifest of an ordinary image names no hashes of pieces, which nodes need to share its blobs by BitTorrent. So
// the mirror computes the hashes, one segment of the blob at a time, as the bytes arrive. A segment has 4 to 256 MiB
// (model.SegmentLength).

const (
	// maxSegments is the maximum number of segments in an answer.
	maxSegments = 8
	// cachedSegments is how many segments' hashes stay in memory. For large blobs, 64 MiB are enough for the hashes
	// of 1 TiB. Evicted hashes are recomputed from disk. Those of a draft are saved there.
	cachedSegments = 4096
)

type segmentKey struct {
	blob store.Key
	i    int
}

// forgetSegments removes hashes that were computed from a damaged copy.
func (c *Cache) forgetSegments(blob store.Key) {
	for _, key := range c.segments.Keys() {
		if key.blob == blob {
			c.segments.Remove(key)
		}
	}
	if draft.Is(blob.Scope) {
		c.records.remove(recordFile{blob, segmentRecords})
	}
}

// Segments returns the hashes of a blob's segments, beginning with segment number `from`. It waits for the first one
// until ctx ends, and adds the following segments that have already arrived. It starts the blob's fill if necessary.
// The errors are those of Blob and Blob.Wait.
func (c *Cache) Segments(ctx context.Context, repo upstreams.Repository, d digest.Digest, from int) (known model.SegmentList, err error) {
	if draft.Is(repo.Upstream) {
		if known, err = c.passedSegments(ctx, repo, d, from); err != nil || len(known.Segments) > 0 {
			return known, err
		}
	}
	blob, err := c.Blob(ctx, repo, d)
	if err != nil {
		return known, err // with a size, a node asks again
	}
	defer blob.Close()
	if !draft.Is(repo.Upstream) {
		blob.fill.noteShared()
	}
	out := model.SegmentList{Size: blob.Size(), From: from}
	if from < 0 || from >= model.NumSegments(out.Size) {
		return out, fmt.Errorf("blob %s has %d segments, there is no number %d: %w", d, model.NumSegments(out.Size), from, pullapi.ErrRange)
	}
	for i := from; i < min(from+maxSegments, model.NumSegments(out.Size)); i++ {
		off, n := model.SegmentSpan(i, out.Size)
		if i > from && !blob.fill.has(off, off+n) {
			break
		}
		segment, err := c.segment(ctx, blob, i)
		if err != nil {
			if i > from {
				break
			}
			return out, err
		}
		out.Segments = append(out.Segments, segment)
	}
	return out, nil
}

// Received returns how many bytes of a blob upstream has sent, if the segment with the byte at off is still arriving.
// Otherwise it returns 0: more bytes would not help a node that waits there.
func (c *Cache) Received(repo upstreams.Repository, d digest.Digest, off int64) int64 {
	f := c.findFill(repo, d)
	if f == nil || !f.isOpen() || off < 0 || off >= f.size {
		return 0
	}
	if start, n := model.SegmentSpan(int(off/model.SegmentLength(f.size)), f.size); f.has(start, start+n) {
		return 0
	}
	return f.received.Load()
}

// segment returns the hashes of a segment. It computes them as the bytes arrive. Concurrent callers share the work.
func (c *Cache) segment(ctx context.Context, blob *Blob, i int) (model.Segment, error) {
	key := segmentKey{blob.fill.key, i}
	if s, ok := c.knownSegment(key.blob, blob.Size(), i); ok {
		return s, nil
	}
	off, n := model.SegmentSpan(i, blob.Size())
	if err := blob.Wait(ctx, off); err != nil { // without this, an early request would keep a goroutine for a long time
		return model.Segment{}, err
	}
	v, err := c.cfg.Runner.Share(ctx, fmt.Sprintf("segment %d of %s %s", i, key.blob, key.blob.Scope), func(ctx context.Context) (any, error) {
		if w := blob.fill.window; w != nil && w.capacity < blob.Size() && n > w.capacity/8*7 {
			// The window cannot keep the segment until nodes have its hashes, so it must not wait for them.
			w.noteDelivered(off, off+n)
		}
		var hasher model.PieceHasher
		if err := blob.readRange(ctx, off, n, func(chunk []byte) error {
			_, err := hasher.Write(chunk)
			return err
		}); err != nil {
			return nil, err
		}
		hashes, root := hasher.Sum()
		s := model.Segment{Root: root, Hashes: hashes}
		c.segments.ContainsOrAdd(key, s)
		c.saveSegment(blob.fill, i, s)
		return s, nil
	})
	if err != nil {
		return model.Segment{}, err
	}
	return v.(model.Segment), nil
}
