package store

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// This file keeps unverified bytes out of files that were ever visible. A process may still have such a file
// open, and a repair from a wrong copy would overwrite right bytes under it.

// stageFile exists if the files of a blob were visible. Their links do not tell, because a withdrawn model loses
// its folder. It is a sparse file, in which pieces wait for their verification at their offsets in the blob.
const stageFile = "stage"

// markVisible is called before other programs can open the files.
func (b *Blob) markVisible() {
	if !b.visible.Swap(true) {
		_ = os.WriteFile(filepath.Join(b.dir, stageFile), nil, 0o600) // on a full disk, looksVisible has to do
	}
}

// looksVisible recognises the files of earlier releases, which have no stageFile.
func (b *Blob) looksVisible(f blobFile) bool {
	var st unix.Stat_t
	return unix.Lstat(filepath.Join(b.dir, f.name), &st) == nil && (st.Nlink > 1 || st.Mode&unix.S_IWUSR == 0)
}

// isStaged reports whether piece i is written to the stageFile.
func (b *Blob) isStaged(i int) bool { return b.hashes != nil && b.visible.Load() && !b.Have(i) }

func (b *Blob) withStage(use func(stage *os.File) error) error {
	stage, err := os.OpenFile(filepath.Join(b.dir, stageFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer stage.Close()
	return use(stage)
}

// writeUnverified writes bytes of one piece where no other program sees them.
func (b *Blob) writeUnverified(p []byte, off int64) error {
	if b.hashes != nil && b.visible.Load() {
		return b.withStage(func(stage *os.File) error {
			_, err := stage.WriteAt(p, off)
			return err
		})
	}
	if err := b.unshareFile(); err != nil {
		return err
	}
	if err := b.leaveVisibleFile(); err != nil {
		return err
	}
	return b.writeFiles(p, off)
}

// commitPiece copies a staged piece into the files. It does not rely on the caller's verification.
func (b *Blob) commitPiece(i int, stage *os.File) error {
	start, n := b.pieceSpan(i)
	buf := b.store.buffers.get()
	defer b.store.buffers.put(buf)
	if right, err := b.isPieceRight(i, stage.ReadAt, buf); !right {
		return cmp.Or(err, errors.New("its bytes do not match its hash"))
	}
	for off := start; off < start+n; off += chunkSize {
		chunk := buf[:min(start+n-off, chunkSize)]
		if _, err := stage.ReadAt(chunk, off); err != nil {
			return err
		}
		if err := b.writeFiles(chunk, off); err != nil {
			return err
		}
	}
	_ = unix.Fallocate(int(stage.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, start, n) // only frees space
	return nil
}

// leaveVisibleFile gives a raw blob a new file, because only the sha256 of all its bytes verifies them. If a
// folder still has the old file, fillCutFiles repairs that afterwards.
func (b *Blob) leaveVisibleFile() error {
	b.shareLock.Lock()
	defer b.shareLock.Unlock()
	if !b.visible.Load() {
		return nil
	}
	at := b.filePath(0)
	if countLinks(at) > 1 {
		if err := b.keepCutFile(0); err != nil {
			return err
		}
	}
	err := b.replaceFile(0, func() error {
		if b.HeldBytes() > 0 {
			return copyResized(at, b.size)
		}
		return cmp.Or(ignoreMissing(os.Remove(at)), makeFile(at, b.size))
	})
	if err != nil {
		return err
	}
	b.visible.Store(false)
	return ignoreMissing(os.Remove(filepath.Join(b.dir, stageFile)))
}
