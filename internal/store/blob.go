package store

import (
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
)

// Blob is a blob on this disk, which may be incomplete. All users of a key share one Blob, and each
// of them calls Close once. It is safe for concurrent use. Offsets are bytes of the blob.
//
// A piece is written, then verified by the caller, and then marked. The content of a marked piece
// does not change: later writes to it are ignored. Files that were ever visible get its bytes only when it is marked.
type Blob struct {
	store       *Store
	entry       *blobEntry
	key         Key
	dir         string
	size        int64
	pieceLength int64
	pieces      int // number of pieces
	hashes      []model.Hash
	layer       *model.Layer
	layout      *layout
	dirty       []atomic.Bool // for each file: written since the last sync
	watches     []fileWatch   // for each file
	repairLock  semaphore     // held while files are restored and verified
	wakeup      chan struct{} // wakes the worker
	stop        func()        // ends the worker and waits for it
	hashLock    semaphore     // guards hash and hashedPart
	shared      atomic.Bool   // the file may also belong to another program; see ShareFile
	visible     atomic.Bool   // other programs may have the files open; see visible.go
	shareLock   sync.Mutex    // held while a raw blob gets another file, or a program is opened for writing

	postponed       atomic.Pointer[func() bool] // see PostponeDigest
	digestRequested chan struct{}               // see DigestRequested
	requestOnce     sync.Once                   // closes digestRequested

	hash       hash.Hash // sha256 of the first `hashed` pieces, and of hashedPart more bytes
	hashedPart int64

	syncLock    sync.Mutex  // guards the state file
	namesSynced atomic.Bool // the description and the names of the files are durable
	retired     atomic.Bool // the folder is removed, or belongs to a later Blob
	failed      chan struct{}

	mu            sync.RWMutex // guards the fields below
	marked        bitmap.Bitmap
	unwritten     bitmap.Bitmap // marked pieces that the syncer has not given to the disk yet
	unscrubbed    bitmap.Bitmap // pieces that were marked after Scrub last began to read them
	missing       int           // number of pieces that are not marked
	heldBytes     int64         // size of the marked pieces
	unsyncedBytes int64         // size of the pieces that were marked since the last sync
	changed       bool          // the state differs from the state file
	syncing       bool          // a Sync has taken changes that are not in the state file
	hashed        int
	hashState     []byte // the state of hash after the first `hashed` pieces
	verified      bool
	digestWrong   bool
	skeletonRight bool
	nextChange    chan struct{} // see Changed; nil while nobody waits
	syncError     error         // see Err
}

// Key returns the blob's key.
func (b *Blob) Key() Key { return b.key }

// Size returns the blob's length in bytes.
func (b *Blob) Size() int64 { return b.size }

// PieceLength returns the length of all pieces but the last, in bytes. It is model.PieceLength, or
// at most 4 MiB for a raw blob.
func (b *Blob) PieceLength() int64 { return b.pieceLength }

// NumPieces returns the number of pieces.
func (b *Blob) NumPieces() int { return b.pieces }

// PieceHashes returns the hashes of the pieces, which are known to match the pieces root. It
// returns nil for a raw blob. The caller must not change them.
func (b *Blob) PieceHashes() []model.Hash { return b.hashes }

// Close ends the use of the blob. It does not wait for the disk; Sync does.
func (b *Blob) Close() error { return b.store.releaseBlob(b.entry) }

// pieceSpan returns the offset and the length of piece i.
func (b *Blob) pieceSpan(i int) (off, n int64) {
	off = int64(i) * b.pieceLength
	return off, min(b.pieceLength, b.size-off)
}

func (b *Blob) filePath(file int) string { return filepath.Join(b.dir, b.layout.files[file].name) }

// ReadAt implements io.ReaderAt. The bytes of a piece that is not marked are undefined, unless they were just written.
func (b *Blob) ReadAt(p []byte, off int64) (n int, err error) {
	if i := off / b.pieceLength; off < 0 || int64(len(p)) > min(b.size, (i+1)*b.pieceLength)-off || !b.isStaged(int(i)) {
		return b.readInPlace(p, off)
	}
	err = b.withStage(func(stage *os.File) error {
		n, err = stage.ReadAt(p, off)
		return err
	})
	return n, err
}

func (b *Blob) readInPlace(p []byte, off int64) (int, error) {
	return b.readFiles(p, off, b.readFileAt)
}

func (b *Blob) readFiles(p []byte, off int64, read func(file int, p []byte, at int64) (int, error)) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("blob %s: read at %d", b.key.Digest, off)
	}
	done := 0
	err := b.layout.forEachExtent(off, int64(len(p)), func(file int, at, n int64) (bool, error) {
		got, err := read(file, p[done:done+int(n)], at)
		done += got
		return true, err
	})
	if err != nil {
		return done, fmt.Errorf("blob %s: read at %d: %w", b.key.Digest, off, err)
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}

func (b *Blob) readFileAt(file int, p []byte, at int64) (int, error) {
	f, err := b.openFile(file, false)
	if err != nil {
		return 0, err
	}
	defer b.store.openFiles.release(f)
	n, err := f.ReadAt(p, at)
	if errors.Is(err, io.EOF) { // something has shortened the file; io.EOF would mean the end of the blob
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// WriteAt implements io.WriterAt. Writes to marked pieces are ignored.
func (b *Blob) WriteAt(p []byte, off int64) (int, error) {
	return b.writeUnmarked(p, off, b.writeUnverified)
}

func (b *Blob) writeUnmarked(p []byte, off int64, write func(p []byte, off int64) error) (int, error) {
	if off < 0 || off > b.size-int64(len(p)) {
		return 0, fmt.Errorf("blob %s: write of %d bytes at %d passes its end at %d", b.key.Digest, len(p), off, b.size)
	}
	if err := b.Err(); err != nil {
		return 0, err
	}
	done := 0
	for done < len(p) {
		at := off + int64(done)
		i := int(at / b.pieceLength)
		start, length := b.pieceSpan(i)
		n := int(min(int64(len(p)-done), start+length-at))
		if !b.Have(i) {
			if err := write(p[done:done+n], at); err != nil {
				return done, fmt.Errorf("blob %s: write at %d: %w", b.key.Digest, at, asNoSpace(err))
			}
		}
		done += n
	}
	return done, nil
}

func asNoSpace(err error) error {
	if errors.Is(err, unix.ENOSPC) { // another program has filled the disk
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	return err
}

func (b *Blob) writeFiles(p []byte, off int64) error {
	return b.layout.forEachExtent(off, int64(len(p)), func(file int, at, n int64) (bool, error) {
		f, err := b.openFile(file, true)
		if err != nil {
			return false, err
		}
		defer b.store.openFiles.release(f)
		if b.store.cfg.HugePages {
			b.store.preparePages(f, b.layout.files[file].size, at, n)
		}
		err = b.watches[file].during(func() (fileStat, error) { return statOpen(f.File) }, func() error {
			return f.writeInTurn(p[:n], at)
		})
		p = p[n:]
		// The dirty flag is set after the write. If it were set before, a Sync between the two would clear it, and
		// these bytes would not be synced.
		b.dirty[file].Store(true)
		return true, err
	})
}

// Have reports whether piece i is marked.
func (b *Blob) Have(i int) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return i >= 0 && i < b.pieces && b.marked.Has(i)
}

// MarkPiece records that the bytes of piece i were written and verified. They are synced in the background. If
// MarkPiece returns an error for a valid i, a write or an earlier sync has failed, and the caller must close the blob.
func (b *Blob) MarkPiece(i int) error {
	if i < 0 || i >= b.pieces {
		return fmt.Errorf("blob %s: piece %d of %d", b.key.Digest, i, b.pieces)
	}
	if b.isStaged(i) && b.Err() == nil {
		if err := b.withStage(func(stage *os.File) error { return b.commitPiece(i, stage) }); err != nil {
			return fmt.Errorf("blob %s: write piece %d: %w", b.key.Digest, i, asNoSpace(err))
		}
	}
	b.mu.Lock()
	b.setPiece(i, true)
	err := b.syncError
	b.mu.Unlock()
	b.wakeWorker()
	return err
}

// Changed returns a channel that is closed when the next piece is marked, when the sha256 of a complete blob has
// advanced, or when the blob is verified. To wait for a piece, call Changed first and check the piece afterwards.
// Otherwise a change between the two calls would be missed.
func (b *Blob) Changed() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nextChange == nil {
		b.nextChange = make(chan struct{})
	}
	return b.nextChange
}

// notifyChange closes the channel that Changed has returned. b.mu is held.
func (b *Blob) notifyChange() {
	if b.nextChange != nil {
		close(b.nextChange)
		b.nextChange = nil
	}
}

// setPiece marks piece i, or removes its mark. b.mu is held.
func (b *Blob) setPiece(i int, have bool) {
	if b.marked.Has(i) == have || have && b.syncError != nil {
		return
	}
	_, n := b.pieceSpan(i)
	b.changed = true
	if have {
		b.marked.Set(i)
		b.unwritten.Set(i)
		b.unscrubbed.Set(i)
		b.notifyChange()
		b.missing--
		b.heldBytes += n
		b.unsyncedBytes += n
		return
	}
	b.marked.Clear(i)
	b.missing++
	b.heldBytes -= n
	if b.hashes == nil {
		b.verified = false // the missing piece may be replaced by other bytes, and there is no piece hash to check them
	}
}

// wakeWorker lets a change be hashed and synced.
func (b *Blob) wakeWorker() {
	concurrent.Wake(b.wakeup)
	b.syncLater()
}

// Bitmap returns the marked pieces. Piece i is bit 7-i%8 of byte i/8 (BEP 3).
func (b *Blob) Bitmap() []byte {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return append([]byte(nil), b.marked...)
}

// HeldBytes returns the size of the marked pieces.
func (b *Blob) HeldBytes() int64 {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.heldBytes
}

// Complete reports whether all pieces are marked.
func (b *Blob) Complete() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.missing == 0
}

// Verified reports whether the blob is complete and has the right sha256.
func (b *Blob) Verified() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.verified && b.missing == 0
}

// AllocatedBytes returns how much disk space the blob takes.
func (b *Blob) AllocatedBytes() (int64, error) { return allocated(b.dir) }

// corruptError returns the error for a blob whose sha256 is sum.
func (b *Blob) corruptError(sum []byte) *CorruptError {
	return &CorruptError{Key: b.key, Actual: digest.NewDigestFromBytes(digest.SHA256, sum)}
}
