package fill

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// File is a blob of the shared endpoint, which comes from no registry. Its caller has decided that it may be read.
type File struct {
	// Repo has the only readers that share the copy, whatever other blob has the same Digest. Its account only
	// keeps the failures of different logins apart.
	Repo   upstreams.Repository
	Digest digest.Digest
	Info   upstreams.BlobInfo
	// Link limits the ranges of all files that come from the same server.
	Link upstreams.Link
	// OpenRange returns n bytes, when the first one has arrived. The error may be that of ctx.
	// It calls throttled, which may be nil, whenever the server refuses a request as one too many.
	OpenRange func(ctx context.Context, off, n int64, throttled func()) (io.ReadCloser, error)
	// NoteDamage is called if readers may have got wrong bytes, before they get the error.
	NoteDamage func()
}

// fileScope begins the scope of each File. No host of a registry has a space.
const fileScope = "file "

func (f *File) key() store.Key {
	return store.Key{Digest: f.Digest, Scope: fileScope + f.Repo.Upstream + " " + f.Repo.Name}
}

func isFile(key store.Key) bool { return strings.HasPrefix(key.Scope, fileScope) }

// noteDamage calls NoteDamage if err shows wrong bytes. f may be nil.
func (f *File) noteDamage(err error) {
	if f != nil && (errors.Is(err, upstreams.ErrWrongBytes) || errors.Is(err, ErrDamaged)) {
		f.NoteDamage()
	}
}

// OpenFile is Blob for a File.
func (c *Cache) OpenFile(ctx context.Context, file *File) (*Blob, error) {
	key := file.key()
	c.mu.Lock()
	f := c.fills[key]
	c.mu.Unlock()
	if f != nil && c.needsCheck(key) {
		c.closeIfIdle(f)
	}
	b, _, err := c.openKey(ctx, Blob{cache: c, repo: file.Repo, file: file}, key)
	return b, err
}

// needsCheck reports whether a complete copy is hashed again while its next reader gets it. Nodes report a copy
// that the disk has damaged, but the readers of a File would not notice.
func (c *Cache) needsCheck(key store.Key) bool {
	_, _, isChecked := c.rechecks.right.Get(key, time.Now())
	return isFile(key) && !isChecked
}

// StoresFile is Stores for a File.
func (c *Cache) StoresFile(file *File) bool { return c.stores(file.key()) }

// IsStored reports whether the blob is on the disk, or is being written there. Otherwise it passes through.
func (b *Blob) IsStored() bool { return b.fill.window == nil }

// origin sends the bytes of one fetch of a blob: a registry, or what a File names. It tells
// Link.Streams of refusals.
type origin struct {
	upstreams.Link
	openRange func(ctx context.Context, off, n int64) (io.ReadCloser, error)
	// distance returns the time of the quickest answer so far, or 0.
	distance func() time.Duration
}

// originOf returns the origin of a blob. file is nil for that of a registry.
func (c *Cache) originOf(repo upstreams.Repository, file *File, d digest.Digest, size int64) (origin, error) {
	if file != nil {
		return file.origin(), nil
	}
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return origin{}, err
	}
	client, err := up.Client(repo)
	if err != nil {
		return origin{}, err
	}
	desc := ocispec.Descriptor{MediaType: "application/octet-stream", Digest: d, Size: size}
	options := registry.ReadOptions{
		Addresses: new(registry.SignedAddresses), Throttled: up.Streams.ThrottleNow,
	}
	return origin{Link: up.Link, distance: client.Distance, openRange: func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		body, err := client.OpenRangeWith(ctx, desc, off, n, options)
		return body, up.Explain(repo, err)
	}}, nil
}

func (f *File) origin() origin {
	distance := new(readahead.Distance)
	return origin{Link: f.Link, distance: distance.Time, openRange: func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		asked := time.Now()
		body, err := f.OpenRange(ctx, off, n, f.Link.Streams.ThrottleNow)
		if err == nil {
			distance.Note(time.Since(asked))
		}
		return body, err
	}}
}
