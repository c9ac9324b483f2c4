package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/anacrolix/torrent/metainfo"
	"github.com/anacrolix/torrent/storage"

	"github.com/shoal-project/shoal/model"
)

var (
	// errWrongPiece means that the bytes of a piece do not match its hash.
	errWrongPiece = errors.New("bytes do not match the piece hash")
	// errStopped is the error for blocks that arrive after the end of the session.
	errStopped = errors.New("the session is over")
)

// verifier writes received bytes to the Storage, and verifies the pieces. All bytes pass through it, from registries and
// from peers. It hashes each leaf when it arrives, so that complete pieces need not be read again.
//
// It is also the storage of the torrent library (storage.ClientImpl).
type verifier struct {
	torrent Torrent
	length  int64 // of a piece
	store   Storage
	missing atomic.Int64
	done    chan struct{} // closed when no piece is missing
	onPiece func(i int)   // called once for each new piece, without a lock
	onError func(error)   // called for errors of the Storage, which end the session

	// The lock of a piece protects writing and hashing together. If two writers send the same block, the later one determines
	// both its bytes and its hash. Once a piece is marked as complete, further blocks for it are ignored.
	locks [64]sync.Mutex

	mu      sync.Mutex
	leaves  map[int][]leaf // of incomplete pieces
	stopped bool           // nothing is written to the Storage any more
}

// leaf is the hash of 16 KiB of a piece.
type leaf struct {
	hash  model.Hash
	known bool
}

func newVerifier(t Torrent, s Storage, onPiece func(int), onError func(error)) *verifier {
	v := &verifier{
		torrent: t, length: model.PieceLength(t.Size), store: s,
		done: make(chan struct{}), onPiece: onPiece, onError: onError, leaves: map[int][]leaf{},
	}
	for i := range t.Pieces {
		if !s.Have(i) {
			v.missing.Add(1)
		}
	}
	if v.missing.Load() == 0 {
		close(v.done)
	}
	return v
}

func (v *verifier) isComplete() bool { return v.missing.Load() == 0 }

// leavesOf returns the leaves of piece i. The caller holds the lock of the piece.
func (v *verifier) leavesOf(i int) []leaf {
	v.mu.Lock()
	defer v.mu.Unlock()
	l := v.leaves[i]
	if l == nil {
		_, length := v.torrent.span(i)
		l = make([]leaf, (length+model.LeafSize-1)/model.LeafSize)
		v.leaves[i] = l
	}
	return l
}

func (v *verifier) forgetLeaves(i int) {
	v.mu.Lock()
	delete(v.leaves, i)
	v.mu.Unlock()
}

// write writes b at offset off of piece i.
func (v *verifier) write(i int, b []byte, off int64) (int, error) {
	start, length := v.torrent.span(i)
	if off < 0 || off+int64(len(b)) > length {
		return 0, fmt.Errorf("write of %d bytes at %d exceeds piece %d", len(b), off, i)
	}
	lock := &v.locks[i%len(v.locks)]
	lock.Lock()
	defer lock.Unlock()
	if v.isStopped() {
		return 0, errStopped
	}
	if v.store.Have(i) {
		return len(b), nil
	}
	leaves := v.leavesOf(i)
	hashed := make(chan struct{})
	// Hash and write at the same time, because the connection cannot deliver its next block until both are done.
	go func() {
		defer close(hashed)
		hashLeaves(leaves, b, off, length)
	}()
	n, err := v.store.WriteAt(b, start+off)
	<-hashed
	if err != nil {
		v.forgetLeaves(i) // the hashed bytes are not in the Storage
		v.onError(err)
	}
	return n, err
}

// hashLeaves updates the leaves that b overlaps. off is the offset of b in the piece, and length the length of the piece. If b
// contains only a part of a leaf, the leaf becomes unknown, and is read from the Storage when the piece is verified.
func hashLeaves(leaves []leaf, b []byte, off, length int64) {
	end := off + int64(len(b))
	first := (off + model.LeafSize - 1) / model.LeafSize // the first leaf that starts in b
	after := end / model.LeafSize                        // the first leaf that does not end in b
	if end == length {
		after = int64(len(leaves))
	}
	for k := off / model.LeafSize; k*model.LeafSize < end; k++ {
		leaves[k].known = false
	}
	if first >= after {
		return
	}
	for k, h := range model.AppendLeaves(nil, b[first*model.LeafSize-off:min(after*model.LeafSize, length)-off]) {
		leaves[first+int64(k)] = leaf{h, true}
	}
}

// finishPiece verifies piece i after all its bytes were written, and marks it in the Storage. If the error is errWrongPiece,
// the whole piece has to be written again.
func (v *verifier) finishPiece(i int) error {
	lock := &v.locks[i%len(v.locks)]
	lock.Lock()
	if v.store.Have(i) {
		lock.Unlock()
		v.forgetLeaves(i)
		return nil
	}
	err := errStopped
	if !v.isStopped() {
		if err = v.verify(i); err == nil {
			err = v.store.MarkPiece(i)
		}
	}
	v.forgetLeaves(i)
	lock.Unlock()
	if err != nil {
		if !errors.Is(err, errWrongPiece) && !errors.Is(err, errStopped) {
			v.onError(err)
		}
		return err
	}
	if v.missing.Add(-1) == 0 {
		close(v.done)
	}
	v.onPiece(i)
	return nil
}

// verify compares the leaves of piece i with its hash. It reads unknown leaves from the Storage.
func (v *verifier) verify(i int) error {
	start, length := v.torrent.span(i)
	leaves := v.leavesOf(i)
	hashes := make([]model.Hash, len(leaves))
	var buf []byte
	for k, l := range leaves {
		if l.known {
			hashes[k] = l.hash
			continue
		}
		if buf == nil {
			buf = make([]byte, model.LeafSize)
		}
		from := int64(k) * model.LeafSize
		b := buf[:min(model.LeafSize, length-from)]
		if _, err := v.store.ReadAt(b, start+from); err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("piece %d of %s: %w", i, v.torrent.Digest, err)
		}
		hashes[k] = model.AppendLeaves(nil, b)[0]
	}
	if model.FoldPiece(hashes, v.length, v.torrent.Size) != v.torrent.Pieces[i] {
		return errWrongPiece
	}
	return nil
}

func (v *verifier) isStopped() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.stopped
}

// stop refuses all further writes, and waits for the current ones.
func (v *verifier) stop() {
	v.mu.Lock()
	v.stopped = true
	v.mu.Unlock()
	for i := range v.locks {
		v.locks[i].Lock()
		v.locks[i].Unlock() //nolint:staticcheck // taken only to wait for its holder
	}
}

// OpenTorrent implements the library's storage.ClientImpl.
func (v *verifier) OpenTorrent(context.Context, *metainfo.Info, metainfo.Hash) (storage.TorrentImpl, error) {
	return storage.TorrentImpl{
		Piece: func(m metainfo.Piece) storage.PieceImpl { return libraryPiece{v, m.Index()} },
		Close: func() error { return nil },
	}, nil
}

// libraryPiece is a piece as the torrent library sees it.
type libraryPiece struct {
	verifier *verifier
	i        int
}

func (p libraryPiece) ReadAt(b []byte, off int64) (int, error) {
	start, _ := p.verifier.torrent.span(p.i)
	return p.verifier.store.ReadAt(b, start+off)
}

func (p libraryPiece) WriteAt(b []byte, off int64) (int, error) { return p.verifier.write(p.i, b, off) }

// SelfHash implements the library's storage.SelfHashing. If all 32 bytes of the piece hash match, it returns the 20 bytes that
// the library expects, else zeros. It also marks the piece. MarkComplete would be too late for this: a late block could
// change the piece between the verification and the mark.
func (p libraryPiece) SelfHash() (sum metainfo.Hash, err error) {
	switch err := p.verifier.finishPiece(p.i); {
	case errors.Is(err, errWrongPiece):
		return sum, nil
	case err != nil:
		return sum, err
	}
	copy(sum[:], p.verifier.torrent.Pieces[p.i][:])
	return sum, nil
}

func (p libraryPiece) MarkComplete() error { return nil }

func (p libraryPiece) MarkNotComplete() error { return nil }

func (p libraryPiece) Completion() storage.Completion {
	return storage.Completion{Ok: true, Complete: p.verifier.store.Have(p.i)}
}
