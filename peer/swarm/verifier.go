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

	"github.com/shoal-project/shoal/internal/model"
)

var (
	// errWrongPiece means that the bytes of a piece do not match its hash.
	errWrongPiece = errors.New("bytes do not match the piece hash")
	// errOverwritten means that a range had the right bytes, but another holder has written wrong ones over them.
	errOverwritten = errors.New("another holder has sent wrong bytes of the piece")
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
	locks   [61]pieceLock // a prime, so that ranges whose length is a power of two do not meet
	stopped atomic.Bool   // nothing is written to the Storage any more
}

// pieceLock is the lock of some pieces, with what it guards.
type pieceLock struct {
	sync.Mutex
	leaves map[int][]leaf // of incomplete pieces
	// mixed are incomplete pieces to which a range has written. If one is wrong, the library must not ban its peer.
	mixed map[int]bool
}

func (v *verifier) lockPiece(i int) *pieceLock {
	lock := &v.locks[i%len(v.locks)]
	lock.Lock()
	return lock
}

// leaf is the hash of 16 KiB of a piece.
type leaf struct {
	hash  model.Hash
	known bool
}

func newVerifier(t Torrent, s Storage, onPiece func(int), onError func(error)) *verifier {
	v := &verifier{
		torrent: t, length: model.PieceLength(t.Size), store: s,
		done: make(chan struct{}), onPiece: onPiece, onError: onError,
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

// leavesOf returns the leaves of piece i. The caller holds its lock.
func (v *verifier) leavesOf(lock *pieceLock, i int) []leaf {
	if lock.leaves == nil {
		lock.leaves, lock.mixed = map[int][]leaf{}, map[int]bool{}
	}
	if lock.leaves[i] == nil {
		_, length := v.torrent.span(i)
		lock.leaves[i] = make([]leaf, (length+model.LeafSize-1)/model.LeafSize)
	}
	return lock.leaves[i]
}

// write writes a block of the library at offset off of piece i.
func (v *verifier) write(i int, b []byte, off int64) (int, error) {
	return v.writeLocked(i, b, off, func(_ *pieceLock, leaves []leaf) (wait func()) {
		// Hash and write at the same time, because the connection cannot deliver its next block until both are done.
		var hashing sync.WaitGroup
		_, length := v.torrent.span(i)
		hashing.Go(func() { hashLeaves(leaves, b, off, length) })
		return hashing.Wait
	})
}

// writeLocked writes b at offset off of piece i, unless the piece is complete. setLeaves begins to update its leaves.
func (v *verifier) writeLocked(i int, b []byte, off int64, setLeaves func(*pieceLock, []leaf) (wait func())) (int, error) {
	start, length := v.torrent.span(i)
	if off < 0 || off+int64(len(b)) > length {
		return 0, fmt.Errorf("write of %d bytes at %d exceeds piece %d", len(b), off, i)
	}
	lock := v.lockPiece(i)
	defer lock.Unlock()
	if v.stopped.Load() {
		return 0, errStopped
	}
	if v.store.Have(i) {
		return len(b), nil
	}
	wait := setLeaves(lock, v.leavesOf(lock, i))
	n, err := v.store.WriteAt(b, start+off)
	wait()
	if err != nil {
		delete(lock.leaves, i) // the hashed bytes are not in the Storage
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
	lock := v.lockPiece(i)
	if v.store.Have(i) {
		lock.Unlock()
		return nil
	}
	err := errStopped
	if !v.stopped.Load() {
		err = v.verify(i, v.leavesOf(lock, i))
		if err == nil {
			err = v.store.MarkPiece(i)
			delete(lock.mixed, i)
		}
	}
	delete(lock.leaves, i)
	lock.Unlock()
	if err != nil {
		if !errors.Is(err, errWrongPiece) && !errors.Is(err, errStopped) {
			v.onError(err)
		}
		return err
	}
	v.onPiece(i)
	if v.missing.Add(-1) == 0 {
		close(v.done)
	}
	return nil
}

// verify compares the leaves of piece i with its hash. It reads unknown leaves from the Storage.
func (v *verifier) verify(i int, leaves []leaf) error {
	start, length := v.torrent.span(i)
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
	if !v.matches(i, hashes) {
		return errWrongPiece
	}
	return nil
}

// matches reports whether these are the leaves of piece i.
func (v *verifier) matches(i int, leaves []model.Hash) bool {
	return model.FoldPiece(leaves, v.length, v.torrent.Size) == v.torrent.Pieces[i]
}

// stop refuses all further writes, and waits for the current ones.
func (v *verifier) stop() {
	v.stopped.Store(true)
	for i := range v.locks {
		v.locks[i].Lock()
		v.locks[i].Unlock() //nolint:staticcheck // taken only to wait for its holder
	}
}

// rangePieces implements ranges.Pieces for one request. It keeps the leaves that this request has brought, so that only
// a holder whose own bytes are wrong gets the blame.
type rangePieces struct {
	verifier *verifier
	leaves   []model.Hash // of the current piece
	finished func(i int)
}

func (r *rangePieces) Have(i int) bool { return r.verifier.store.Have(i) }

func (r *rangePieces) Write(i int, b []byte, off int64) error {
	first := int(off / model.LeafSize)
	r.leaves = model.AppendLeaves(r.leaves[:first], b)
	_, err := r.verifier.writeLocked(i, b, off, func(lock *pieceLock, leaves []leaf) (wait func()) {
		lock.mixed[i] = true
		for k := first; k < len(r.leaves); k++ {
			leaves[k] = leaf{r.leaves[k], true}
		}
		return func() {}
	})
	return err
}

func (r *rangePieces) Finish(i int) error {
	err := r.verifier.finishPiece(i)
	if errors.Is(err, errWrongPiece) && r.verifier.matches(i, r.leaves) {
		return errOverwritten
	}
	if err == nil {
		r.finished(i)
	}
	return err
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
	err = p.verifier.finishPiece(p.i)
	switch {
	case errors.Is(err, errWrongPiece):
		lock := p.verifier.lockPiece(p.i)
		defer lock.Unlock()
		if lock.mixed[p.i] {
			delete(lock.mixed, p.i)
			return sum, io.EOF // the library requests the piece again, without a ban and without a warning
		}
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
