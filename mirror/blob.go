package mirror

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

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/peer/store"
)

// Blob is an open blob, which may still be arriving. All readers of a blob share one fill.
type Blob struct {
	mirror *Mirror
	fill   *fill
	repo   Repository // with the account of this reader
}

// Blob opens a blob, and starts its fill if necessary. It returns when the size is known. The caller closes the blob.
// The error may be ErrUnknownUpstream, an *UpstreamError, store.ErrNoSpace or ErrStopped.
func (m *Mirror) Blob(ctx context.Context, repo Repository, d digest.Digest) (*Blob, error) {
	b, result, err := m.openBlob(ctx, repo, d)
	if err != nil && ctx.Err() == nil {
		result = "error"
	}
	m.metrics.requests.WithLabelValues(result).Inc()
	return b, err
}

// openBlob also returns the result for the metric: hit, join, fill or error.
func (m *Mirror) openBlob(ctx context.Context, repo Repository, d digest.Digest) (*Blob, string, error) {
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return nil, "error", err
	}
	for {
		f, started, err := m.joinFill(repo, up.blobKey(d))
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
			m.leaveFill(f)
			return nil, result, context.Cause(ctx)
		}
		switch {
		case f.isOpen():
			if f.blob != nil && f.blob.Verified() {
				result = "hit"
			}
			// The blob may have been on disk, or another account may have started the fill. So this account needs a
			// check.
			size, err := m.Stat(ctx, repo, d)
			if err == nil && size != f.size {
				err = wrongSizeError(repo, d, size)
			}
			if err != nil {
				m.leaveFill(f)
				return nil, "error", err
			}
			return &Blob{m, f, repo}, result, nil
		case !started && f.repo != repo && !errors.Is(f.err, ErrStopped):
			m.leaveFill(f) // another repository failed: try this one
		default:
			m.leaveFill(f)
			return nil, result, f.err
		}
	}
}

// Stat returns the size of a blob in bytes without starting its fill. The account in repo needs the registry's
// permission, even if the mirror already has the blob from another repository. The errors are those of Blob.
func (m *Mirror) Stat(ctx context.Context, repo Repository, d digest.Digest) (int64, error) {
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return 0, err
	}
	key := objectKey{repo, d.String()}
	size, known, fresh := m.readable.Get(key, time.Now())
	if fresh {
		return size, nil
	}
	if local, ok := m.localSize(up.blobKey(d)); ok && (known && size == local || !known && m.manifests.wasReadable(key, local)) {
		return local, m.recheckReadable(ctx, key, local, func(ctx context.Context) error {
			info, err := up.quick.statBlob(ctx, repo, d)
			if err == nil && info.size != local {
				err = wrongSizeError(repo, d, info.size)
			}
			return err
		})
	}
	return m.statUpstream(ctx, up, repo, d, key)
}

// wrongSizeError is the error for a blob that upstream reports with a size different from that of the mirror's copy.
// Some registries answer accounts without permission with a login page and status 200.
func wrongSizeError(repo Repository, d digest.Digest, size int64) error {
	return &UpstreamError{
		Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusNotFound,
		Err: fmt.Errorf("blob %s: upstream answers with %d bytes, which is not the blob's size", d, size),
	}
}

// localSize returns the size of a blob that is on disk or arriving.
func (m *Mirror) localSize(key store.Key) (size int64, ok bool) {
	m.mu.Lock()
	f := m.fills[key]
	m.mu.Unlock()
	if f != nil && f.isOpen() {
		return f.size, true
	}
	return m.store.VerifiedSize(key)
}

func (m *Mirror) statUpstream(ctx context.Context, up *upstream, repo Repository, d digest.Digest, key objectKey) (int64, error) {
	if err := m.failures.recent(key, time.Now()); err != nil {
		return 0, err
	}
	size, err := m.shareCall(ctx, "blob "+repo.String()+" "+d.String(), func(ctx context.Context) (any, error) {
		info, err := m.askForBlob(ctx, up.quick, repo, up.blobKey(d))
		return info.size, m.failures.add(key, err, time.Now())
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
		b.mirror.metrics.sentBytes.Add(float64(n))
		if b.fill.window != nil {
			b.mirror.metrics.passedBytes.Add(float64(n))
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
	buf := b.mirror.buffers.get()
	defer b.mirror.buffers.put(buf)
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
			if _, err := f.blob.ReadAt(chunk, at); err != nil {
				return err
			}
			if err := use(chunk); err != nil {
				return err
			}
			at += int64(len(chunk))
		}
		if at == end {
			return nil
		}
	}
}

// Close releases the blob. Its fill continues.
func (b *Blob) Close() { b.mirror.leaveFill(b.fill) }

// joinFill registers the caller as a user of the blob's fill. It starts a fill if there is none.
func (m *Mirror) joinFill(repo Repository, key store.Key) (f *fill, started bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.fills[key]; f != nil {
		m.idle = slices.DeleteFunc(m.idle, func(other *fill) bool { return other == f })
		if f.users == 0 && time.Since(f.lastUsed) > deliveryPause {
			f.forgetDelivered()
		}
		f.users++
		return f, false, nil
	}
	if err := m.failures.recent(objectKey{repo, key.Digest.String()}, time.Now()); err != nil {
		return nil, false, err
	}
	f = newFill(key, repo)
	f.users = 2 // runFill and the caller
	if !m.runner.start(func(ctx context.Context) { m.runFill(ctx, f) }) {
		return nil, false, ErrStopped
	}
	m.fills[key] = f
	return f, true, nil
}

// leaveFill releases one reference to a fill. A complete blob stays open for a while.
func (m *Mirror) leaveFill(f *fill) {
	m.mu.Lock()
	f.users--
	f.lastUsed = time.Now()
	last := f.users == 0
	if last && m.fills[f.key] == f {
		m.idle = append(m.idle, f)
		last = false
	}
	m.mu.Unlock()
	if last {
		m.closeBlob(f)
	}
	m.closeIdleBlobs(maxIdle)
}

// closeIdleBlobs closes unused blobs, so that the store can remove them. It starts with the one that has been idle for
// the longest time, and stops when `keep` of them are left.
func (m *Mirror) closeIdleBlobs(keep int) {
	m.mu.Lock()
	n := max(0, len(m.idle)-keep)
	closing := slices.Clone(m.idle[:n])
	m.idle = slices.Clone(m.idle[n:])
	for _, f := range closing {
		delete(m.fills, f.key)
	}
	m.mu.Unlock()
	for _, f := range closing {
		m.closeBlob(f)
	}
}

// closeIfIdle closes a blob unless it has a user, and reports whether it did.
func (m *Mirror) closeIfIdle(f *fill) bool {
	m.mu.Lock()
	i := slices.Index(m.idle, f)
	if i >= 0 {
		m.idle = slices.Delete(m.idle, i, i+1)
		delete(m.fills, f.key)
	}
	m.mu.Unlock()
	if i >= 0 {
		m.closeBlob(f)
	}
	return i >= 0
}

// closeBlob closes a fill's blob after its last use, and removes the blob if it was dropped.
func (m *Mirror) closeBlob(f *fill) {
	if f.blob == nil {
		return
	}
	err := f.blob.Close()
	if f.dropped {
		removeErr := m.store.RemoveBlob(f.blob.Key())
		if !errors.Is(removeErr, store.ErrInUse) && !errors.Is(removeErr, store.ErrNotFound) { // otherwise a newer fill has it
			err = errors.Join(err, removeErr)
		}
	}
	if err != nil {
		m.log.Warn("cannot close a blob", slog.String("digest", f.key.Digest.String()), slog.Any("error", err))
	}
}
