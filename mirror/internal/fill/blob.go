package fill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Blob is an open blob, which may still be arriving. All readers of a blob share one fill.
type Blob struct {
	cache *Cache
	fill  *fill
	repo  upstreams.Repository // with the account of this reader
	file  *File                // of this reader; nil for a registry
}

// Blob opens a blob, and starts its fill if necessary. It returns when the size is known. The caller closes the blob.
// The error may be ErrUnknownUpstream, an *UpstreamError, store.ErrNoSpace, a *cachedisk.Error or ErrStopped.
func (c *Cache) Blob(ctx context.Context, repo upstreams.Repository, d digest.Digest) (*Blob, error) {
	b, _, err := c.countedBlob(ctx, repo, d)
	return b, err
}

// countedBlob is openBlob, and counts the request.
func (c *Cache) countedBlob(ctx context.Context, repo upstreams.Repository, d digest.Digest) (*Blob, string, error) {
	b, result, err := c.openBlob(ctx, repo, d)
	if err != nil && ctx.Err() == nil {
		result = "error"
	}
	c.metrics.Requests.WithLabelValues(result).Inc()
	return b, result, err
}

// openBlob also returns the result for the metric: hit, join, fill or error.
func (c *Cache) openBlob(ctx context.Context, repo upstreams.Repository, d digest.Digest) (*Blob, string, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return nil, "error", err
	}
	return c.openKey(ctx, Blob{cache: c, repo: repo}, up.BlobKey(d))
}

// openKey gives a reader its fill.
func (c *Cache) openKey(ctx context.Context, b Blob, key store.Key) (*Blob, string, error) {
	for repo := b.repo; ; {
		f, started, err := c.joinFill(repo, b.file, key)
		if err != nil {
			return nil, "error", err
		}
		result := "join"
		if started {
			result = "fill"
		}
		select {
		case <-f.opened:
		case <-ctx.Done():
			c.leaveFill(f)
			return nil, result, context.Cause(ctx)
		}
		switch {
		case f.blob != nil && f.blob.Err() != nil:
			// The disk has lost writes. A complete blob stays open, and would fail every later request.
			err := c.noteLostWrites(f)
			c.dropDamaged(f)
			c.leaveFill(f)
			if started { // the next request passes it through
				return nil, "error", err
			}
		case f.isOpen():
			if f.blob != nil && f.blob.Verified() {
				result = "hit"
			}
			// The blob may have been on disk, or another account may have started the fill. So this account needs a
			// check.
			size, err := b.statedSize(ctx, key.Digest)
			if err == nil && size != f.size {
				err = wrongSizeError(repo, key.Digest, size)
			}
			if err != nil {
				c.leaveFill(f)
				return nil, "error", err
			}
			b.fill = f
			return &b, result, nil
		case !started && f.repo != repo && !errors.Is(f.err, background.ErrStopped):
			c.leaveFill(f) // another repository failed: try this one
		default:
			c.leaveFill(f)
			return nil, result, f.err
		}
	}
}

// statedSize returns the size that upstream tells this reader.
func (b *Blob) statedSize(ctx context.Context, d digest.Digest) (int64, error) {
	if b.file != nil {
		return b.file.Info.Size, nil
	}
	return b.cache.Stat(ctx, b.repo, d)
}

// Stat returns the size of a blob in bytes without starting its fill. The account in repo needs the registry's
// permission, even if the mirror already has the blob from another repository. The errors are those of Blob.
func (c *Cache) Stat(ctx context.Context, repo upstreams.Repository, d digest.Digest) (int64, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return 0, err
	}
	key := upstreams.ObjectKey{Repo: repo, What: d.String()}
	size, known, fresh := c.cfg.Manifests.LastAnswer(key)
	if fresh {
		return size, nil
	}
	if local, ok := c.localSize(up.BlobKey(d)); ok && (known && size == local || !known && c.cfg.Notes.WasReadable(key, local)) {
		return local, c.cfg.Manifests.RecheckReadable(ctx, key, local, func(ctx context.Context) error {
			info, err := up.Quick.StatBlob(ctx, repo, d)
			if err == nil && info.Size != local {
				err = wrongSizeError(repo, d, info.Size)
			}
			return err
		})
	}
	return c.statUpstream(ctx, up, repo, d, key)
}

// wrongSizeError is the error for a blob that upstream reports with a size different from that of the mirror's copy.
// Some registries answer accounts without permission with a login page and status 200.
func wrongSizeError(repo upstreams.Repository, d digest.Digest, size int64) error {
	return &upstreams.UpstreamError{
		Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusNotFound,
		Err: fmt.Errorf("blob %s: upstream answers with %d bytes, which is not the blob's size", d, size),
	}
}

// Stores reports whether a blob is on the disk, or is being written there.
func (c *Cache) Stores(repo upstreams.Repository, d digest.Digest) bool {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	return err == nil && c.stores(up.BlobKey(d))
}

func (c *Cache) stores(key store.Key) bool {
	c.mu.Lock()
	f := c.fills[key]
	c.mu.Unlock()
	if f != nil && f.isOpen() {
		return f.openedWindow() == nil
	}
	_, ok := c.store.VerifiedSize(key)
	return ok
}

// findFill returns the fill of a blob, or nil. It starts none.
func (c *Cache) findFill(repo upstreams.Repository, d digest.Digest) *fill {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fills[up.BlobKey(d)]
}

// localSize returns the size of a blob that is on disk or arriving.
func (c *Cache) localSize(key store.Key) (size int64, ok bool) {
	c.mu.Lock()
	f := c.fills[key]
	c.mu.Unlock()
	if f != nil && f.isOpen() {
		return f.size, true
	}
	return c.store.VerifiedSize(key)
}

func (c *Cache) statUpstream(ctx context.Context, up *upstreams.Client, repo upstreams.Repository, d digest.Digest, key upstreams.ObjectKey) (int64, error) {
	if err := c.cfg.Failures.Recent(key, time.Now()); err != nil {
		return 0, err
	}
	size, err := c.cfg.Runner.Share(ctx, "blob "+repo.String()+" "+d.String(), func(ctx context.Context) (any, error) {
		info, err := c.askForBlob(ctx, up.Quick, repo, up.BlobKey(d))
		return info.Size, c.cfg.Failures.Add(key, err, time.Now())
	})
	if err != nil {
		return 0, err
	}
	return size.(int64), nil
}

// Size returns the blob's length in bytes.
func (b *Blob) Size() int64 { return b.fill.size }

// Wait returns when the byte at off has arrived. If off is the blob's size, it returns when the whole blob was
// verified. The error says why the byte will not arrive: an *UpstreamError, ErrWrongBytes, ErrStopped or ctx's error.
// If the blob is not stored and the byte has to be read for this caller alone, Wait leaves that to CopyRange.
func (b *Blob) Wait(ctx context.Context, off int64) error {
	if b.fill.window != nil {
		return b.waitPassing(ctx, off)
	}
	_, err := b.fill.wait(ctx, off, min(off+1, b.Size()), off == b.Size())
	return err
}

// CopyRange writes the n bytes at off to w as they arrive. If the range is the whole blob, the last byte is written
// after the digest was verified. A partial range is written without waiting for verification. The error is w's or one
// of Wait's.
func (b *Blob) CopyRange(ctx context.Context, w io.Writer, off, n int64) error {
	if off < 0 || n < 0 || off > b.Size()-n {
		return fmt.Errorf("blob %s: %w", b.fill.key.Digest, pullapi.ErrRange)
	}
	return b.readRange(ctx, off, n, func(chunk []byte) error {
		n, err := w.Write(chunk)
		b.cache.metrics.SentBytes.Add(float64(n))
		b.cache.load.noteMoved(n, time.Now())
		if b.fill.window != nil {
			b.cache.metrics.PassedBytes.Add(float64(n))
		}
		b.fill.noteDelivered(off, off+int64(n))
		off += int64(n)
		return err
	})
}

// readRange calls use with the n bytes at off, in order, as they arrive.
func (b *Blob) readRange(ctx context.Context, off, n int64, use func(chunk []byte) error) error {
	f, end := b.fill, off+n
	if f.window != nil {
		return b.readPassing(ctx, off, n, use)
	}
	whole := off == 0 && end == f.blob.Size()
	if !whole {
		f.readInParts.Store(true)
	}
	buf := b.cache.buffers.get()
	defer b.cache.buffers.put(buf)
	meter := &b.cache.metersOf(b.repo, f.key).out
	for at := off; ; {
		to, err := f.wait(ctx, at, end, whole)
		if err != nil {
			return fmt.Errorf("blob %s at byte %d: %w", f.key.Digest, at, err)
		}
		for at < to {
			if err := f.damage(); err != nil {
				return fmt.Errorf("blob %s at byte %d: %w", f.key.Digest, at, err)
			}
			chunk := buf[:min(int64(len(buf)), to-at)]
			if err := b.readChunk(chunk, at, meter, use); err != nil {
				return err
			}
			at += int64(len(chunk))
		}
		if at == end {
			return nil
		}
	}
}

// readChunk fills chunk with the stored bytes at off, and calls use with it.
func (b *Blob) readChunk(chunk []byte, off int64, meter *flowmeter.Meter, use func(chunk []byte) error) error {
	meter.Begin(flowmeter.Reading)
	n, err := b.fill.blob.ReadAt(chunk, off)
	meter.End(flowmeter.Reading)
	if errors.Is(err, io.ErrUnexpectedEOF) { // the file was cut short
		err = b.cache.health.Fail(err)
	}
	if err != nil {
		return b.cache.noteFailedRead(b.fill, err)
	}
	meter.CountBytes(flowmeter.Reading, n)
	meter.Begin(flowmeter.Writing)
	defer meter.End(flowmeter.Writing)
	return use(chunk)
}

// Close releases the blob. Its fill continues.
func (b *Blob) Close() { b.cache.leaveFill(b.fill) }

// joinFill registers the caller as a user of the blob's fill. It starts a fill if there is none.
func (c *Cache) joinFill(repo upstreams.Repository, file *File, key store.Key) (f *fill, started bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.fills[key]; f != nil {
		c.idle = slices.DeleteFunc(c.idle, func(other *fill) bool { return other == f })
		if f.users == 0 && time.Since(f.lastUsed) > deliveryPause {
			f.forgetDelivered()
		}
		f.users++
		return f, false, nil
	}
	if err := c.cfg.Failures.Recent(upstreams.ObjectKey{Repo: repo, What: key.Digest.String()}, time.Now()); err != nil {
		return nil, false, err
	}
	f = newFill(key, repo)
	f.file, f.users = file, 2 // runFill and the caller
	if !c.cfg.Runner.Start(func(ctx context.Context) { c.runFill(ctx, f) }) {
		return nil, false, background.ErrStopped
	}
	c.fills[key] = f
	return f, true, nil
}

// leaveFill releases one reference to a fill. A complete blob stays open for a while.
func (c *Cache) leaveFill(f *fill) {
	c.mu.Lock()
	f.users--
	f.lastUsed = time.Now()
	last := f.users == 0
	if last && c.fills[f.key] == f {
		c.idle = append(c.idle, f)
		last = false
	}
	c.mu.Unlock()
	if last {
		c.closeBlob(f)
	}
	c.closeIdleBlobs(maxIdle)
}

// closeIdleBlobs closes unused blobs, so that the store can remove them. It starts with the one that has been idle for
// the longest time, and stops when `keep` of them are left.
func (c *Cache) closeIdleBlobs(keep int) {
	c.mu.Lock()
	n := max(0, len(c.idle)-keep)
	closing := slices.Clone(c.idle[:n])
	c.idle = slices.Clone(c.idle[n:])
	for _, f := range closing {
		delete(c.fills, f.key)
	}
	c.mu.Unlock()
	for _, f := range closing {
		c.closeBlob(f)
	}
}

// closeIfIdle closes a blob unless it has a user, and reports whether it did.
func (c *Cache) closeIfIdle(f *fill) bool {
	c.mu.Lock()
	i := slices.Index(c.idle, f)
	if i >= 0 {
		c.idle = slices.Delete(c.idle, i, i+1)
		delete(c.fills, f.key)
	}
	c.mu.Unlock()
	if i >= 0 {
		c.closeBlob(f)
	}
	return i >= 0
}

// closeBlob closes a fill's blob after its last use, and removes the blob if it was dropped.
func (c *Cache) closeBlob(f *fill) {
	if f.blob == nil {
		return
	}
	err := f.blob.Close()
	if f.dropped {
		removeErr := c.store.RemoveBlob(f.blob.Key())
		if !errors.Is(removeErr, store.ErrInUse) && !errors.Is(removeErr, store.ErrNotFound) { // otherwise a newer fill has it
			err = errors.Join(err, removeErr)
		}
	}
	if err != nil {
		c.log.Warn("cannot close a blob", slog.String("digest", f.key.Digest.String()), slog.Any("error", err))
	}
}

// maxIdle is how many blobs stay open after their last use. Opening a blob reads its records from disk.
const maxIdle = 64
