package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/stream"
)

// This file gives the files of a blob their places and sizes back, so that pieces can be verified and written.

// cutDir is the folder in a blob's folder that keeps visible files until fillCutFiles: those that were cut short, and
// those of raw blobs.
const cutDir = "cut"

// restoreChanged restores the files that have changed while the blob was open, and returns them. The caller hashes them.
// b.repairLock is held.
func (b *Blob) restoreChanged() ([]int, error) {
	changed := b.changedFiles()
	if err := cmp.Or(b.entry.lost.cause(), b.Err()); err != nil || len(changed) == 0 { // a lost file must not be taken back
		return nil, err
	}
	defer b.store.openFiles.closeBelow(b.dir)
	if err := b.restoreFolder(); err != nil {
		return nil, err
	}
	links := sync.OnceValue(func() map[inode]string { return b.store.linksInModels(b.key) })
	for _, i := range changed {
		if err := b.takeBack(i, links); err != nil {
			return nil, err
		}
		now, _, err := b.restoreFile(i)
		if err != nil {
			return nil, err
		}
		b.watches[i].reset(now, verifying)
		b.dirty[i].Store(true)
	}
	b.namesSynced.Store(false)
	return changed, nil
}

// restoreFolder creates the blob's folder and description again if they were removed. The hash layer is fetched again
// when the blob is next opened.
func (b *Blob) restoreFolder() error {
	if err := os.MkdirAll(filepath.Dir(b.filePath(len(b.layout.files)-1)), 0o700); err != nil {
		return err
	}
	if exists(filepath.Join(b.dir, specFile)) {
		return nil
	}
	spec := Spec{Digest: b.key.Digest, Size: b.size, Root: b.key.Root, Layer: b.layer, Scope: b.key.Scope}
	raw, err := spec.encode()
	if err != nil {
		return err
	}
	return disk.WriteFile(filepath.Join(b.dir, specFile), raw, 0o644)
}

// takeBack handles a file that was removed or replaced. It removes a replacement, which may be a link to a file that the
// store must not write. If the folder of a model still has the blob's own file, nothing has to be fetched.
func (b *Blob) takeBack(file int, links func() map[inode]string) error {
	at, own := b.filePath(file), b.watches[file].inode()
	if now, err := statPath(at); err == nil && now.inode == own {
		return nil
	}
	if err := disk.RemoveTree(at); err != nil {
		return err
	}
	link := links()[own]
	if found, err := statPath(link); err == nil && found.inode == own {
		return os.Link(link, at)
	}
	return nil
}

// linksInModels returns the paths of the files of all models that have this blob as a layer.
func (s *Store) linksInModels(key Key) map[inode]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	links := map[inode]string{}
	for d, r := range s.models {
		if !slices.Contains(r.Layers, key) {
			continue
		}
		for name, file := range r.files {
			links[file.inode] = filepath.Join(s.ModelDir(d), name)
		}
	}
	return links
}

// restoreFile makes sure that a file of the blob exists with its final size. Missing bytes are holes, which take no disk
// space. lost means that the file was missing or had another size.
func (b *Blob) restoreFile(file int) (now fileStat, lost bool, err error) {
	path, size := b.filePath(file), b.layout.files[file].size
	now, err = statPath(path)
	isFile := err == nil && now.kind() == unix.S_IFREG
	if isFile && now.mode&unix.S_IRUSR == 0 {
		err = os.Chmod(path, fs.FileMode(now.mode).Perm()|unix.S_IRUSR)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err = b.removeRawState(); err == nil {
			err = makeFile(path, size)
		}
	case err != nil || isFile && now.size == size:
		return now, false, err
	case !isFile || b.shared.Load():
		err = errors.Join(disk.RemoveTree(path), makeFile(path, size))
	case countLinks(path) == 1 && !b.visible.Load():
		err = resize(path, size)
	case exists(filepath.Join(b.dir, adoptedFile)): // its first owner may have saved something else in it
		err = copyResized(path, size)
	case now.size > size:
		err = resize(path, size)
	default: // a Pod may have it mounted, and must not read zeros in the holes
		err = errors.Join(b.keepCutFile(file), copyResized(path, size))
	}
	if err == nil {
		now, err = statPath(path)
	}
	return now, true, err
}

func (b *Blob) cutPath(file int) string { return filepath.Join(b.dir, cutDir, strconv.Itoa(file)) }

// keepCutFile keeps a link to a file that is about to be replaced by a copy.
func (b *Blob) keepCutFile(file int) error {
	if err := os.MkdirAll(filepath.Join(b.dir, cutDir), 0o700); err != nil {
		return err
	}
	if err := os.Link(b.filePath(file), b.cutPath(file)); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// fillCutFiles writes the content of repaired files into those that were cut short, and puts these back in their places.
// Processes that have such a file open or mapped, and containerd's hard links to it, would otherwise keep the short one.
// All pieces of the blob are there.
func (b *Blob) fillCutFiles(ctx context.Context) error {
	dir := filepath.Join(b.dir, cutDir)
	if !exists(dir) {
		return nil
	}
	if err := b.repairLock.acquire(ctx); err != nil {
		return err
	}
	defer b.repairLock.release()
	for file := range b.layout.files {
		if countLinks(b.cutPath(file)) == 0 {
			continue
		}
		if err := b.fillCutFile(ctx, file); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil { // the model's folder gets a link to the repaired copy
			b.store.log.Warn("processes that have a damaged file open must open it again",
				"digest", b.key.Digest, "file", b.pathInModel(file), "error", err)
		}
	}
	return disk.RemoveTree(dir)
}

// fillCutFile writes from the beginning to the end, so that the file never has a hole.
func (b *Blob) fillCutFile(ctx context.Context, file int) error {
	from, err := os.Open(b.filePath(file))
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := openWritable(b.cutPath(file))
	if err != nil {
		return err
	}
	buf := b.store.buffers.get()
	defer b.store.buffers.put(buf)
	n, err := io.CopyBuffer(onlyWriter{to}, stream.WithContext(ctx, from), buf)
	if err == nil {
		err = errors.Join(to.Truncate(n), to.Sync())
	}
	if err := errors.Join(err, to.Close()); err != nil {
		return err
	}
	return b.replaceFile(file, func() error { return os.Rename(b.cutPath(file), b.filePath(file)) })
}
