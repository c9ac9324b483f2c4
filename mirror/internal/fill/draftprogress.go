package fill

import (
	"crypto/sha256"
	"encoding"
	"log/slog"
	"slices"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/store"
)

// A passing file of a draft leaves two records for each segment: the segment's hashes, and the state of the file's
// sha256 at its start. Without them, the source would have to send the file again after a restart of the mirror.

// The kinds of records. A new layout needs a new name, because the checksums cover it.
const segmentRecords, sha256Records = "segments", "sha256"

// maxHashLead is how many segments the sha256 can be ahead of the segments whose hashes nodes have got: one that a node
// waits for, and one that the window reads ahead.
const maxHashLead = 2

// segmentRecord has the root and the hash layer of segment i. The last segment is padded with zeros.
func segmentRecord(blob store.Key, size int64, i int) record {
	hashes := 1 + int(model.SegmentLength(size)/model.HashLayerPiece)
	return record{recordFile{blob, segmentRecords}, size, i, hashes * sha256.Size}
}

// sha256Record has the state of the sha256 at the start of segment i.
func sha256Record(blob store.Key, size int64, i int) record {
	return record{recordFile{blob, sha256Records}, size, i, len(newPartialHash().state())}
}

// state returns the form in which h is saved. Go keeps it readable in later releases.
func (h *partialHash) state() []byte {
	state, _ := h.sum.(encoding.BinaryMarshaler).MarshalBinary() // that of sha256 cannot fail
	return state
}

// saveHash saves the sha256 of a draft's file, if it is at the start of a segment.
func (c *Cache) saveHash(f *fill, h *partialHash) {
	if length := model.SegmentLength(f.size); draft.Is(f.key.Scope) && h.n%length == 0 && h.n < f.size {
		c.records.save(sha256Record(f.key, f.size, int(h.n/length)), h.state())
	}
}

// loadHash returns the sha256 at the start of segment i, or nil.
func (c *Cache) loadHash(blob store.Key, size int64, i int) *partialHash {
	h := newPartialHash()
	if i == 0 {
		return h
	}
	if h.sum.(encoding.BinaryUnmarshaler).UnmarshalBinary(c.records.read(sha256Record(blob, size, i))) != nil {
		return nil
	}
	h.n, _ = model.SegmentSpan(i, size)
	return h
}

// saveSegment saves the hashes of segment i of a draft's file, unless the disk has the bytes.
func (c *Cache) saveSegment(f *fill, i int, s model.Segment) {
	if !draft.Is(f.key.Scope) || f.window == nil {
		return
	}
	r := segmentRecord(f.key, f.size, i)
	layer, _ := s.Hashes.MarshalBinary() // it cannot fail
	content := make([]byte, r.length)
	copy(content, slices.Concat(s.Root[:], layer))
	c.records.save(r, content)
}

// knownSegment returns the hashes of segment i if they are in memory or were saved.
func (c *Cache) knownSegment(blob store.Key, size int64, i int) (model.Segment, bool) {
	if s, ok := c.segments.Get(segmentKey{blob, i}); ok || !draft.Is(blob.Scope) || i < 0 || i >= model.NumSegments(size) {
		return s, ok
	}
	content := c.records.read(segmentRecord(blob, size, i))
	if content == nil {
		return model.Segment{}, false
	}
	_, n := model.SegmentSpan(i, size)
	length := (n + model.HashLayerPiece - 1) / model.HashLayerPiece * sha256.Size
	root := model.Hash(content[:sha256.Size])
	hashes, err := model.ParseHashLayer(content[sha256.Size:][:length], root, n)
	return model.Segment{Root: root, Hashes: hashes}, err == nil
}

// hasPassed reports whether a part of a draft's file has passed through. Storing it would read that part again.
func (c *Cache) hasPassed(blob store.Key) bool {
	return draft.Is(blob.Scope) && c.records.exists(recordFile{blob, sha256Records})
}

// chooseResumption returns the segment at whose start the sha256 of a file with n segments continues, and the first one
// from there on whose hashes are unknown. isHashed says whether the sha256 at a segment's start is known, which it is for
// segment 0. isDescribed says whether the segment's hashes are.
//
// The best place is the segment whose hashes a node asks for next. Its missing bytes before that place come straight from
// upstream, and all later ones pass through the window once. With the sha256 known up to segment 7, and the hashes of
// segments 0 to 5, both results are 6.
func chooseResumption(n int, isHashed, isDescribed func(i int) bool) (start, undescribed int) {
	for start = n - 1; !isHashed(start); {
		start--
	}
	for i := start; i >= max(0, start-maxHashLead); i-- {
		if isHashed(i) && (i == 0 || isDescribed(i-1)) {
			start = i
			break
		}
	}
	for undescribed = start; undescribed < n && isDescribed(undescribed); {
		undescribed++
	}
	return start, undescribed
}

// resumeHash returns the sha256 with which a window continues, and how far nodes have got the hashes of segments.
// inMemory is what the last window has left. It is used for a draft only if the disk has fallen behind.
func (c *Cache) resumeHash(blob store.Key, size int64, inMemory *partialHash) (h *partialHash, described int64) {
	if !draft.Is(blob.Scope) || size == 0 {
		return inMemory, 0
	}
	hashes := map[int]*partialHash{}
	start, undescribed := chooseResumption(model.NumSegments(size), func(i int) bool {
		if hashes[i] == nil {
			hashes[i] = c.loadHash(blob, size, i)
		}
		return hashes[i] != nil
	}, func(i int) bool {
		_, ok := c.knownSegment(blob, size, i)
		return ok
	})
	length := model.SegmentLength(size)
	if inMemory.n-hashes[start].n > (maxHashLead+1)*length {
		return inMemory, 0
	}
	return hashes[start], min(size, int64(undescribed)*length)
}

// forgetProgress removes what is known about a blob whose sha256 was wrong.
func (c *Cache) forgetProgress(blob store.Key) {
	c.forgetSegments(blob)
	if draft.Is(blob.Scope) {
		c.records.remove(recordFile{blob, sha256Records})
	}
}

// RemoveEndedDrafts removes the saved progress of drafts that no replica names any more.
func (c *Cache) RemoveEndedDrafts() {
	err := c.records.removeHosts(func(host string) bool {
		_, err := c.cfg.Upstreams.Find(host)
		return err != nil
	})
	if err != nil && c.health.Err() == nil { // a disk that fails is reported already
		c.log.Warn("cannot remove the progress of drafts that have ended", slog.Any("error", err))
	}
}

// FlushDrafts returns when the progress of drafts is written.
func (c *Cache) FlushDrafts() { c.records.flush() }
