package transfer

import (
	"fmt"
	"io"
	"sync"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/swarm"
)

// segmentStorage is one segment of a raw blob, as the segment's swarm sees it.
//
// The store can have longer pieces than the swarm. In that case, a piece of the store is marked only when all swarm
// pieces within it have arrived. After a restart, the swarm pieces within an unmarked piece of the store are fetched
// again. Example: the store's pieces have 4 MiB and the swarm's 1 MiB. If the swarm has pieces 0 to 4, the store has
// marked its first piece, and piece 4 would be fetched again after a restart.
type segmentStorage struct {
	blob   *store.Blob
	off, n int64 // of the segment in the blob, in bytes
	length int64 // of the swarm's pieces

	mu   sync.Mutex
	have []bool // the swarm's pieces
}

func newSegmentStorage(blob *store.Blob, off, n int64) *segmentStorage {
	s := &segmentStorage{blob: blob, off: off, n: n, length: model.PieceLength(n), have: make([]bool, model.NumPieces(n))}
	for i := range s.have {
		s.have[i] = blob.Have(s.storePiece(i))
	}
	return s
}

// storePiece returns the store's piece that contains piece i of the swarm.
func (s *segmentStorage) storePiece(i int) int {
	return int((s.off + int64(i)*s.length) / s.blob.PieceLength())
}

// ReadAt implements swarm.Storage.
func (s *segmentStorage) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("read at %d of a segment", off)
	}
	if off >= s.n {
		return 0, io.EOF
	}
	inside := min(int64(len(p)), s.n-off)
	n, err := s.blob.ReadAt(p[:inside], s.off+off)
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// WriteAt implements swarm.Storage. It drops bytes of pieces that the segment already has.
func (s *segmentStorage) WriteAt(p []byte, off int64) (int, error) {
	if off < 0 || off > s.n-int64(len(p)) {
		return 0, fmt.Errorf("write of %d bytes at %d passes the segment's end at %d", len(p), off, s.n)
	}
	done := 0
	for done < len(p) {
		at := off + int64(done)
		i := at / s.length
		n := int(min(int64(len(p)-done), (i+1)*s.length-at))
		if !s.Have(int(i)) {
			if k, err := s.blob.WriteAt(p[done:done+n], s.off+at); err != nil {
				return done + k, err
			}
		}
		done += n
	}
	return done, nil
}

// Have implements swarm.Storage.
func (s *segmentStorage) Have(i int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return i >= 0 && i < len(s.have) && s.have[i]
}

// MarkPiece implements swarm.Storage.
func (s *segmentStorage) MarkPiece(i int) error {
	if i < 0 || i >= len(s.have) {
		return fmt.Errorf("piece %d of a segment of %d", i, len(s.have))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have[i] {
		return nil
	}
	outer := s.storePiece(i)
	for k, have := range s.have {
		if k != i && !have && s.storePiece(k) == outer {
			s.have[i] = true // the store's piece is not complete yet
			return nil
		}
	}
	if err := s.blob.MarkPiece(outer); err != nil {
		return err
	}
	s.have[i] = true
	return nil
}

// Bitmap implements swarm.Storage.
func (s *segmentStorage) Bitmap() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := bitmap.New(len(s.have))
	for i, have := range s.have {
		if have {
			out.Set(i)
		}
	}
	return out
}

var _ swarm.Storage = (*segmentStorage)(nil)
