package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/stream"
)

// A file can be a raw blob of one image, and part of a layer of another, as in a draft and its model image.
// This file lets both blobs share it by a hard link.
//
// A file table can claim any sha256. So the bytes are hashed before they are linked: otherwise the repair
// of one blob would write into the file of the other.

// parallelRelinks is how many blobs Relink hashes at once.
const parallelRelinks = 4

// ownFile is a file of a complete blob.
type ownFile struct {
	of   *blobEntry
	path string
	stat fileStat // before it was hashed
}

// relinked is what a new blob is made of.
type relinked struct {
	files     []ownFile // those of its layer, or the one of a raw blob
	hashState []byte    // of a raw blob
}

// fileID names the content of a file.
type fileID struct {
	sha256 digest.Digest
	size   int64
}

// Relink creates those blobs whose files the store has in blobs of the other kind. That takes no space, and
// hashes each file once. It yields to Pods unless isAwaited returns true. It returns the size of the new blobs.
func (s *Store) Relink(ctx context.Context, specs []Spec, isAwaited func() bool) (int64, error) {
	s.mu.Lock()
	specs = slices.DeleteFunc(slices.Clone(specs), func(spec Spec) bool { return s.blobs[spec.Key()] != nil })
	s.mu.Unlock()
	if len(specs) == 0 {
		return 0, nil
	}
	own, sizes := s.listOwnFiles(specs[0].Layer == nil), make([]int64, len(specs))
	err := concurrent.Times(ctx, len(specs), parallelRelinks, func(ctx context.Context, i int) error {
		spec := specs[i]
		if spec.from = findFiles(own, spec); spec.from == nil {
			return nil
		}
		if right, err := s.hashOwnFiles(ctx, &spec, isAwaited); !right {
			return ignoreMissing(err) // the other blob was removed meanwhile
		}
		// An interrupted creation would leave an empty blob, which the next Relink takes for a download in progress.
		blob, err := s.CreateBlob(context.WithoutCancel(ctx), spec)
		if err != nil {
			return err
		}
		sizes[i] = blob.HeldBytes()
		return blob.Close()
	})
	var sum int64
	for _, size := range sizes {
		sum += size
	}
	return sum, err
}

// listOwnFiles returns the files of the complete layers, or else the verified raw blobs.
func (s *Store) listOwnFiles(ofLayers bool) map[fileID]ownFile {
	own := map[fileID]ownFile{}
	for _, info := range s.Blobs() {
		s.mu.Lock()
		e := s.blobs[info.Key]
		isOwn := e != nil && !e.isShared()
		s.mu.Unlock()
		dir, isRaw := filepath.Join(s.blobsDir, info.Key.dir()), info.Key.Root.IsZero()
		switch {
		case !isOwn || !info.Complete || isRaw == ofLayers:
		case isRaw && info.Verified:
			own[fileID{info.Key.Digest, info.Size}] = ownFile{of: e, path: filepath.Join(dir, "data")}
		case !isRaw:
			spec, err := readSpec(dir)
			for i := 0; err == nil && spec.Layer != nil && i < len(spec.Layer.Files); i++ {
				if f := spec.Layer.Files[i]; !f.Executable {
					own[fileID{f.SHA256, f.Size}] = ownFile{of: e, path: filepath.Join(dir, contentFile(i))}
				}
			}
		}
	}
	return own
}

// findFiles returns nil unless own has all files of a blob. Links share their mode, so programs stay apart.
func findFiles(own map[fileID]ownFile, spec Spec) *relinked {
	wanted := []model.TarFile{{SHA256: spec.Digest, Size: spec.Size}}
	if spec.Layer != nil {
		wanted = spec.Layer.Files
	}
	var found relinked
	for _, f := range wanted {
		file, ok := own[fileID{f.SHA256, f.Size}]
		if !ok || f.Executable {
			return nil
		}
		found.files = append(found.files, file)
	}
	return &found
}

// hashOwnFiles reports whether spec.from gives the blob, and completes spec with the hashes.
func (s *Store) hashOwnFiles(ctx context.Context, spec *Spec, isAwaited func() bool) (right bool, err error) {
	files := spec.from.files
	if spec.Layer == nil {
		sum := sha256.New()
		if err := s.hashOwnFile(ctx, sum, &files[0], isAwaited); err != nil {
			return false, err
		}
		spec.from.hashState, err = saveHash(sum)
		return err == nil && digest.NewDigest(digest.SHA256, sum) == spec.Digest, err
	}
	var pieces model.PieceHasher
	for i := range len(files) + 1 {
		_, skeleton := spec.Layer.SkeletonBefore(i)
		_, _ = pieces.Write(skeleton) // never fails
		if i == len(files) {
			break
		}
		if err := s.hashOwnFile(ctx, &pieces, &files[i], isAwaited); err != nil {
			return false, err
		}
		if files[i].stat.size != spec.Layer.Files[i].Size {
			return false, nil
		}
	}
	var root model.Hash
	spec.Hashes, root = pieces.Sum()
	return root == spec.Root, nil
}

func (s *Store) hashOwnFile(ctx context.Context, hash io.Writer, file *ownFile, isAwaited func() bool) error {
	f, err := os.OpenFile(file.path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if file.stat, err = statOpen(f); err != nil {
		return err
	}
	buf := s.buffers.get()
	defer s.buffers.put(buf)
	for off := int64(0); off < file.stat.size; off += hashStep {
		if !isAwaited() {
			if err := s.paceHashing(ctx, hashStep); err != nil {
				return err
			}
		}
		part := io.NewSectionReader(f, off, min(hashStep, file.stat.size-off))
		if _, err := io.CopyBuffer(onlyWriter{hash}, stream.WithContext(ctx, part), buf); err != nil {
			return err
		}
	}
	return nil
}

// takeOwnFiles fills a new blob that nobody uses yet. If a file has changed since it was hashed, the blob stays empty.
func (b *Blob) takeOwnFiles(from *relinked) (err error) {
	first := 0
	if b.layer != nil {
		first = skeletonFile + 1
	}
	linkOf := func(i int) string { return b.filePath(first+i) + ".link" }
	defer func() {
		for i := range from.files {
			err = errors.Join(err, disk.Remove(linkOf(i)))
		}
	}()
	for i, file := range from.files {
		if os.Link(file.path, linkOf(i)) != nil { // it is gone, or has too many links
			return nil //nolint:nilerr // the blob is fetched
		}
		if now, err := statPath(linkOf(i)); err != nil || !now.isAsBefore(file.stat) {
			return err
		}
	}
	if b.layer != nil {
		write := func(off int64, p []byte) error { return b.writeFiles(p, off) }
		if err := b.layer.Skeleton(write); err != nil {
			return err
		}
	}
	b.markVisible()
	for i := range from.files {
		if err := b.replaceFile(first+i, func() error { return disk.RenameInMemory(linkOf(i), b.filePath(first+i)) }); err != nil {
			return err
		}
	}
	b.noteTwins(from)
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.pieces {
		b.setPiece(i, true)
	}
	if b.layer == nil {
		b.verified, b.hashed, b.hashState = true, b.pieces, from.hashState
	}
	return nil
}

// noteTwins lets only the layer count for the limits, while both blobs exist.
func (b *Blob) noteTwins(from *relinked) {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	for _, file := range from.files {
		if b.layer == nil {
			b.entry.twin = file.of
		} else {
			file.of.twin = b.entry
		}
	}
}
