package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// UnpackedModel is an ordinary image, whose files are unpacked from its layers.
type UnpackedModel struct {
	// Name is as in Model.
	Name string
	// Digest is the digest of the image manifest.
	Digest digest.Digest
	// Layers are the layers, which are raw blobs.
	Layers []Key
	// Unpack writes the files of the model to dir, which is empty. data returns the path of a layer's file, which may
	// be hard-linked into dir but not changed.
	Unpack func(ctx context.Context, dir string, data func(Key) string) error
}

// MakeUnpackedAvailable calls m.Unpack and makes its files visible at once, by renaming their folder. It returns the
// folder, and waits for the disk only as MakeAvailable does.
// If the model is available and its files have not changed, it does nothing. If a
// Pod has the model mounted, only files that have changed are replaced. Files that are not links to layers count toward
// the quota.
//
// The error is ErrNotFound or ErrIncomplete if a layer is missing, incomplete or not verified, or
// the error of m.Unpack.
func (s *Store) MakeUnpackedAvailable(ctx context.Context, m UnpackedModel) (_ string, err error) {
	if err := (Model{Name: m.Name, Digest: m.Digest}).validate(); err != nil {
		return "", err
	}
	paths := map[Key]string{}
	for _, key := range m.Layers {
		var b *Blob
		b, err = s.OpenBlob(ctx, key)
		if err != nil {
			return "", fmt.Errorf("model %s: %w", m.Digest, err)
		}
		defer func() { err = errors.Join(err, b.Close()) }()
		if key.Root.IsZero() && !b.Verified() {
			return "", fmt.Errorf("model %s: blob %s: %w", m.Digest, key.Digest, ErrIncomplete)
		}
		paths[key] = b.filePath(0)
		if err := errors.Join(b.fillCutFiles(ctx), b.unshareFile(), b.syncForModel()); err != nil {
			return "", fmt.Errorf("model %s: %w", m.Digest, err)
		}
		b.markVisible()
		if err := os.Chmod(paths[key], 0o444); err != nil {
			return "", fmt.Errorf("model %s: %w", m.Digest, err)
		}
	}
	end, err := s.busyModels.Lock(ctx, m.Digest)
	if err != nil {
		return "", err
	}
	defer end()
	current, err := s.isUnpackedCurrent(ctx, m)
	if err == nil && !current {
		err = s.unpackModel(ctx, m, paths)
	}
	if err == nil {
		err = s.checkCaches(ctx, m.Digest, true)
	}
	if err == nil {
		err = s.SetName(m.Name, m.Digest)
	}
	if err != nil {
		return "", fmt.Errorf("model %s: make it available: %w", m.Digest, err)
	}
	return s.ModelDir(m.Digest), nil
}

// isUnpackedCurrent reports whether the model is available with these layers, and its files have
// not changed.
func (s *Store) isUnpackedCurrent(ctx context.Context, m UnpackedModel) (bool, error) {
	s.mu.Lock()
	known := s.models[m.Digest]
	var files listing
	if known != nil {
		files = known.files
	}
	s.mu.Unlock()
	if known == nil || !known.Unpacked || !slices.Equal(known.Layers, m.Layers) {
		return false, nil
	}
	dir := s.ModelDir(m.Digest)
	if files != nil { // the stamp includes neither permissions nor inodes
		if err := files.compare(ctx, dir); err != nil && !isSuspicion(err) {
			return false, ctx.Err()
		}
	}
	now, err := s.surveyFiles(ctx, dir, m.Layers, nil)
	if err != nil || now.stamp != known.Stamp {
		return false, ignoreMissing(err)
	}
	s.setListing(m.Digest, now.files)
	return true, nil
}

// unpackModel unpacks the files into a new folder, and makes it the model's folder.
func (s *Store) unpackModel(ctx context.Context, m UnpackedModel, paths map[Key]string) (err error) {
	if err := s.makeFolders(); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.modelsDir, trashPrefix)
	if err != nil {
		return err
	}
	defer func() {
		if exists(tmp) {
			err = errors.Join(err, disk.RemoveTree(tmp))
		}
	}()
	if err := s.unpackLock.acquire(ctx); err != nil {
		return err
	}
	err = m.Unpack(ctx, tmp, func(k Key) string { return paths[k] })
	s.unpackLock.release()
	if err != nil {
		return err
	}
	at, distrusted := s.ModelDir(m.Digest), s.isDiskDistrusted()
	if distrusted { // the old files may be right only in memory
		err = syncTree(tmp)
	} else if s.isMounted(m.Digest) && isFolder(at) {
		err = linkUnchangedFiles(ctx, tmp, at, s.layerFiles(m.Layers))
	}
	if err != nil {
		return err
	}
	unpacked, err := s.surveyFiles(ctx, tmp, m.Layers, s.hashFile)
	if err == nil {
		err = os.Chmod(tmp, 0o555)
	}
	if err != nil {
		return err
	}
	r := &modelRecord{
		Version: formatVersion, Digest: m.Digest, Name: m.Name, Layers: m.Layers,
		Unpacked: true, UnpackedBytes: unpacked.ownBytes, Stamp: unpacked.stamp, Sum: unpacked.sum,
		files: unpacked.files, unsynced: !distrusted,
	}
	return s.installModelDir(tmp, at, r)
}

// VerifyUnpacked reads all files of an unpacked model and reports whether they are right. If not,
// the next MakeUnpackedAvailable unpacks them again. It does not read links to layers, because
// layers are verified separately. Files that are right and were only touched count as unchanged again.
func (s *Store) VerifyUnpacked(ctx context.Context, manifest digest.Digest) (bool, error) {
	return s.verifyUnpacked(ctx, manifest, s.hashFile, &diskReader{})
}

// ScrubUnpacked is VerifyUnpacked for the full check. It reads and repairs like Blob.Scrub.
func (s *Store) ScrubUnpacked(ctx context.Context, manifest digest.Digest) (bool, error) {
	r := s.newDiskReader()
	return s.verifyUnpacked(ctx, manifest, r.hashFile, r)
}

func (s *Store) verifyUnpacked(ctx context.Context, manifest digest.Digest, read fileHasher, r *diskReader) (bool, error) {
	s.mu.Lock()
	known := s.models[manifest]
	s.mu.Unlock()
	if known == nil || !known.Unpacked {
		return true, nil
	}
	if known.Stamp == stampOfLostWrite {
		return false, nil
	}
	now, err := s.surveyFiles(ctx, s.ModelDir(manifest), known.Layers, read)
	if len(r.stale) > 0 && (isDamaged(err) || err == nil && (now.sum != known.Sum || r.rewriteStale() != nil)) {
		err = cmp.Or[error](s.markLostFiles(*known), unix.EIO) // the repair must not keep files that are right only in memory
	}
	if err != nil && !isDamaged(err) || err == nil && now.sum == known.Sum && now.stamp == known.Stamp {
		return err == nil, err
	}
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	changed, found := s.recordOf(manifest)
	if !found || changed.Stamp != known.Stamp { // the model was changed or made unavailable meanwhile
		return true, nil
	}
	// An earlier version of Shoal did not write the sum.
	if err == nil && (now.sum == known.Sum || known.Sum == "" && now.stamp == known.Stamp) {
		changed.Sum, changed.Stamp, changed.files = now.sum, now.stamp, now.files
		return true, s.saveRecord(&changed)
	}
	s.log.Error("files of a model changed on the disk: they are unpacked again", "digest", manifest)
	changed.Stamp = stampOfDamage
	return false, s.saveRecord(&changed)
}
