package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/model"
)

// DamageError says how the files of an available model differ from what was verified.
type DamageError struct {
	// File is the path in the model, or "" if the problem is not in one of its files.
	File string
	// Problem continues a sentence that begins with the file, such as "is missing". Without File, it is a sentence.
	Problem string
	// Suspected means that the content may still be right. Only hashing can tell.
	Suspected bool
}

// Error implements error.
func (e *DamageError) Error() string {
	if e.File == "" {
		return e.Problem
	}
	return fmt.Sprintf("%q %s", e.File, e.Problem)
}

// listing is what a model's folder must contain, by path. The folder itself is ".". A mode has the least permissions that
// the entry needs. Of a folder, only the mode counts.
type listing map[string]fileStat

// readOnlyDir is the entry of a folder in a listing.
var readOnlyDir = fileStat{mode: unix.S_IFDIR | 0o555}

// listLayers returns the listing of a model whose files are links to the files of these layers.
func (s *Store) listLayers(layers []model.Layer) (listing, error) {
	files := listing{".": readOnlyDir}
	for _, l := range layers {
		blob := filepath.Join(s.blobsDir, LayerKey(l).dir())
		for i, m := range l.Files {
			file, err := statPath(filepath.Join(blob, contentFile(i)))
			if err != nil {
				return nil, err
			}
			file.size, file.mode = m.Size, unix.S_IFREG|uint32(m.Mode())
			files[m.Path] = file
			for dir := path.Dir(m.Path); files[dir] != readOnlyDir; dir = path.Dir(dir) {
				files[dir] = readOnlyDir
			}
		}
	}
	return files, nil
}

// setListing saves the listing of a model that is available already.
func (s *Store) setListing(d digest.Digest, files listing) {
	s.modelsLock.Lock()
	defer s.modelsLock.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.models[d]; r != nil {
		r.files = files
	}
}

// CheckModel compares the names, sizes, permissions and modification times of a model's files with those that were
// verified. It reads no content and writes nothing. The error is a *DamageError if they differ, and ErrNotFound if the
// model is not available.
//
// To repair the model, the caller calls VerifyChanged for its blobs and VerifyUnpacked, fetches missing pieces, and makes
// the model available again.
func (s *Store) CheckModel(ctx context.Context, manifest digest.Digest) error {
	r, known := s.recordOf(manifest)
	if !known {
		return fmt.Errorf("model %s: %w", manifest, ErrNotFound)
	}
	// The folder comes last, because only its listing tells a resized file from a touched one. So it has to see every
	// change that a blob has seen.
	var inBlobs []error
	for _, key := range r.Layers {
		inBlobs = append(inBlobs, s.checkBlob(key))
	}
	if found := firstCertain(slices.Insert(inBlobs, 0, s.checkFolder(ctx, &r))); found != nil {
		return found
	}
	return s.checkCaches(ctx, manifest, false)
}

// firstCertain returns the first error that is no suspicion, or else the first suspicion.
func firstCertain(found []error) error {
	for _, err := range found {
		if err != nil && !isSuspicion(err) {
			return err
		}
	}
	return cmp.Or(found...)
}

// isSuspicion reports whether err is damage that only hashing can confirm.
func isSuspicion(err error) bool {
	damage, ok := errors.AsType[*DamageError](err)
	return ok && damage.Suspected
}

func (s *Store) checkFolder(ctx context.Context, r *modelRecord) error {
	if r.Stamp == stampOfDamage {
		return &DamageError{Problem: "a file that was unpacked from the image has wrong bytes"}
	}
	if r.Stamp == stampOfLostWrite {
		return &DamageError{Problem: "a file that was unpacked from the image " + problemOfLostWrite}
	}
	if r.files != nil {
		return r.files.compare(ctx, s.ModelDir(r.Digest))
	}
	now, err := s.surveyFiles(ctx, s.ModelDir(r.Digest), r.Layers, nil)
	if isDamaged(err) || err == nil && now.stamp != r.Stamp {
		return &DamageError{Problem: "a file that was unpacked from the image has changed", Suspected: true}
	}
	return err
}

// checkBlob checks the store's own copy of a layer. The files of a closed blob are checked when it is opened.
func (s *Store) checkBlob(key Key) error {
	s.mu.Lock()
	var blob *Blob
	var complete bool
	var last *DamageError
	if e := s.blobs[key]; e != nil {
		blob, complete, last = e.blob, e.complete, e.lastDamage.Load()
	}
	s.mu.Unlock()
	if blob == nil {
		if complete {
			return nil
		}
		return cmp.Or(last, layerDamage(key, "is incomplete"))
	}
	// In this order, because a file stays changed until its wrong pieces have lost their marks.
	modified := blob.ModifiedOnDisk()
	switch {
	case !blob.Complete():
		return cmp.Or(blob.LastDamage(), layerDamage(key, "is incomplete"))
	case modified:
		damage := layerDamage(key, "has changed")
		damage.Suspected = true
		return damage
	}
	return nil
}

func layerDamage(key Key, problem string) *DamageError {
	return &DamageError{Problem: fmt.Sprintf("the node's copy of the layer %s %s", key.Digest, problem)}
}

// comparison is one call of listing.compare.
type comparison struct {
	want      listing
	dir       string
	seen      int
	suspicion error // the first one; certain damage ends the comparison instead
}

// compare returns a *DamageError if the folder dir differs from the listing.
func (l listing) compare(ctx context.Context, dir string) error {
	if top, err := statPath(dir); ignoreMissing(err) != nil {
		return err
	} else if top.kind() != unix.S_IFDIR {
		return &DamageError{Problem: "the model's folder is gone: Pods that had it mounted have to be created again"}
	}
	c := comparison{want: l, dir: dir}
	if err := c.visit(ctx, unix.AT_FDCWD, dir, "."); err != nil {
		return err
	}
	if c.seen == len(l) {
		return c.suspicion
	}
	missing := ""
	for name := range l {
		if (missing == "" || name < missing) && !exists(filepath.Join(dir, name)) {
			missing = name
		}
	}
	return &DamageError{File: cmp.Or(missing, "."), Problem: "is missing"}
}

// visit compares the entry `base` of the open folder `parent`, and everything below it. name is its path in the model.
func (c *comparison) visit(ctx context.Context, parent int, base, name string) error {
	var st unix.Stat_t
	if err := unix.Fstatat(parent, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return c.unreadable(name, err)
	}
	c.seen++
	is, want := statOf(&st), c.want[name]
	if problem := describeDifference(is, want); problem != "" {
		return &DamageError{File: name, Problem: problem}
	}
	if is.kind() == unix.S_IFDIR {
		return c.visitFolder(ctx, parent, base, name)
	}
	if is.modified != want.modified && c.suspicion == nil {
		c.suspicion = &DamageError{File: name, Problem: "has changed", Suspected: true}
	}
	return nil
}

func (c *comparison) visitFolder(ctx context.Context, parent int, base, name string) error {
	fd, err := unix.Openat(parent, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return c.unreadable(name, err)
	}
	folder := os.NewFile(uintptr(fd), name)
	defer folder.Close()
	for ctx.Err() == nil {
		entries, err := folder.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return c.unreadable(name, err)
		}
		for _, entry := range entries {
			if err := c.visit(ctx, fd, entry, path.Join(name, entry)); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// unreadable returns damage if err concerns the entry. Other errors, such as too many open files, say nothing about it.
func (c *comparison) unreadable(name string, err error) error {
	switch {
	case ignoreMissing(err) == nil:
		return &DamageError{File: name, Problem: "is missing"}
	case isDamaged(err) || errors.Is(err, fs.ErrPermission):
		return &DamageError{File: name, Problem: "cannot be read: " + err.Error()}
	}
	return &fs.PathError{Op: "check", Path: filepath.Join(c.dir, name), Err: err}
}

// describeDifference returns the DamageError.Problem of an entry that is certainly wrong, or "". want is zero if the
// model has no such entry.
func describeDifference(is, want fileStat) string {
	isFile := is.kind() == unix.S_IFREG
	switch {
	case want == fileStat{}:
		return "does not belong to the model"
	case is.kind() != want.kind() || is.kind() != unix.S_IFDIR && is.inode != want.inode:
		return "was replaced"
	case isFile && is.size < want.size:
		return fmt.Sprintf("was cut from %d to %d bytes", want.size, is.size)
	case isFile && is.size > want.size:
		return fmt.Sprintf("has grown from %d to %d bytes", want.size, is.size)
	case is.mode&want.mode != want.mode:
		return fmt.Sprintf("has the permissions %04o instead of %04o", is.mode&0o777, want.mode&0o777)
	}
	return ""
}
