package fill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// windowIdleTime is how long an unfinished window stays open without a request.
	windowIdleTime = 30 * time.Second
	// maxPassing is the size in bytes of the largest blob that passes through. Without a limit, a registry could make the
	// mirror read forever.
	maxPassing = 8 << 40
)

// ErrWindowUnused ends a window that nobody needs any more.
var ErrWindowUnused = errors.New("the blob is not on the mirror's disk; ask again")

// passBlob serves a blob through a window, until it has passed or nobody asks for it.
func (c *Cache) passBlob(ctx context.Context, f *fill, info upstreams.BlobInfo) error {
	if info.Size > maxPassing {
		return upstreams.WrapError(f.repo, fmt.Errorf("blob %s: the mirror has no room for its %d bytes, and passes on at most %d", f.key.Digest, info.Size, int64(maxPassing)))
	}
	isConfirmed := f.file != nil // each reader of a whole File checks it
	if !isConfirmed {
		up, err := c.cfg.Upstreams.Find(f.repo.Upstream)
		if err != nil {
			return err
		}
		isConfirmed = c.isConfirmed(up, f.repo.Upstream, f.key.Digest)
	}
	w, err := c.createWindow(ctx, f, info)
	if err != nil {
		return err
	}
	h, _, fresh := c.partialHashes.Get(f.key, time.Now())
	c.partialHashes.Delete(f.key)
	if !fresh || h.n > info.Size {
		h = newPartialHash()
	}
	if !isConfirmed { // hashing it now saves ConfirmBlob a second copy
		var described int64
		h, described = c.resumeHash(f.key, info.Size, h)
		w.plan.beginHash(h.n, described)
	}
	w.plan.hashed, w.plan.repeated = h.n, c.isUnstored(f.key)
	c.metrics.Fills.Inc()
	c.log.InfoContext(ctx, "blob passes through without being stored", slog.String("digest", f.key.Digest.String()),
		slog.Int64("bytes", info.Size), slog.Int64("window", w.capacity), slog.Bool("memory", !w.onDisk))
	f.setWindow(w, info.Size)

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return w.runFetches(ctx, func(ctx context.Context) error { return c.fetchBlob(ctx, f, w, info) })
	})
	group.Go(func() error { return c.verifyPassing(ctx, f, h) })
	group.Go(func() error { return c.tickWindow(ctx, f) })
	err = group.Wait()
	if errors.Is(context.Cause(ctx), upstreams.ErrWrongBytes) {
		c.forgetProgress(f.key)
	} else if h.n > 0 && h.n < info.Size {
		c.partialHashes.Put(f.key, h, time.Now())
	}
	if errors.Is(err, ErrWindowUnused) {
		return nil
	}
	return err
}

// verifyPassing checks the sha256 of a passing blob if that is needed.
func (c *Cache) verifyPassing(ctx context.Context, f *fill, h *partialHash) error {
	buf := c.buffers.get()
	defer c.buffers.put(buf)
	got, err := f.window.runHash(ctx, h, buf, func() { c.saveHash(f, h) })
	if err != nil {
		return err
	}
	if got != f.key.Digest {
		return upstreams.WrongDigestError(f.repo, f.key.Digest, got)
	}
	c.noteSent(ctx, f.repo.Upstream, f.key.Digest)
	f.window.setVerified()
	return nil
}

// tickWindow is the clock of a window. It returns ErrWindowUnused when the window can be closed.
func (c *Cache) tickWindow(ctx context.Context, f *fill) error {
	for range concurrent.Ticks(ctx, windowTick, nil) {
		finished := f.window.tick()
		c.mu.Lock()
		unused := f.users == 1 && (finished || time.Since(f.lastUsed) > windowIdleTime)
		if unused {
			c.noteUnstored(f.key)
			c.forgetFillLocked(f)
		}
		c.mu.Unlock()
		if unused {
			return ErrWindowUnused
		}
	}
	return context.Cause(ctx)
}

// waitPassing is Wait for a passing blob.
func (b *Blob) waitPassing(ctx context.Context, off int64) error {
	w := b.fill.window
	if off == b.Size() {
		return w.awaitVerified(ctx)
	}
	r := w.openReader(off, off+1)
	defer w.closeReader(r)
	if _, _, err := w.awaitBytes(ctx, r); !errors.Is(err, errOutside) {
		return err
	}
	return nil
}

// readPassing is readRange for a passing blob. The bytes come from the window, or else from upstream. So for the whole
// blob, only a sha256 of exactly the bytes that this reader gets proves anything.
func (b *Blob) readPassing(ctx context.Context, off, n int64, use func(chunk []byte) error) error {
	if off == 0 && n == b.Size() {
		use = b.verifying(use)
	}
	buf := b.cache.buffers.get()
	defer b.cache.buffers.put(buf)
	w := b.fill.window
	r := w.openReader(off, off+n)
	var err error
	for r.at < r.end && err == nil {
		var got int
		got, err = w.read(ctx, r, buf)
		if err == nil {
			err = use(buf[:got])
		} else if w.onDisk {
			err = b.cache.noteFailedRead(b.fill, err)
		}
	}
	w.closeReader(r)
	if errors.Is(err, errOutside) {
		err = b.readUpstream(ctx, r.at, r.end, buf, use)
	}
	if err != nil {
		return fmt.Errorf("blob %s: %w", b.fill.key.Digest, err)
	}
	return nil
}

// verifying returns a function that passes the chunks of the whole blob on to use: the last one only if the sha256 is
// right.
func (b *Blob) verifying(use func(chunk []byte) error) func(chunk []byte) error {
	want, left := b.fill.key.Digest, b.Size()
	sum := digest.SHA256.Digester()
	return func(chunk []byte) error {
		sum.Hash().Write(chunk)
		left -= int64(len(chunk))
		if left == 0 && sum.Digest() != want {
			err := upstreams.WrongDigestError(b.repo, want, sum.Digest())
			b.file.noteDamage(err)
			b.cache.cancelFill(b.fill, err)
			return err
		}
		return use(chunk)
	}
}

// readUpstream calls use with the bytes from off to end, which it reads from upstream for this reader alone.
func (b *Blob) readUpstream(ctx context.Context, off, end int64, buf []byte, use func(chunk []byte) error) error {
	up, err := b.cache.originOf(b.repo, b.file, b.fill.key.Digest, b.Size())
	if err != nil {
		return err
	}
	select {
	case up.DirectSlots <- struct{}{}:
		defer func() { <-up.DirectSlots }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	body, err := up.openRange(ctx, off, end-off)
	if err != nil {
		return err
	}
	defer body.Close()
	for off < end {
		n, err := io.ReadFull(body, buf[:min(int64(len(buf)), end-off)])
		b.cache.metrics.UpstreamBytes.Add(float64(n))
		if err != nil {
			return upstreams.WrapError(b.repo, err)
		}
		if err := use(buf[:n]); err != nil {
			return err
		}
		off += int64(n)
	}
	return nil
}
