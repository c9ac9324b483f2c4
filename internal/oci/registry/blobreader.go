package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// OpenRange reads n bytes of a blob, beginning at off. If the connection breaks, ends early, stalls or is too slow, the
// reader continues with a new request. It fails after Retry.Tries consecutive requests that returned no data. The
// caller has to check the digest. Errors are of type *Error.
func (r *Repository) OpenRange(ctx context.Context, desc ocispec.Descriptor, off, n int64) (io.ReadCloser, error) {
	return r.OpenRangeWith(ctx, desc, off, n, ReadOptions{})
}

// ReadOptions belong to the transfer of one blob. Each field may be nil.
type ReadOptions struct {
	// Addresses is shared by all ranges of the transfer.
	Addresses *SignedAddresses
	// Throttled is called whenever the registry refuses a request as one too many.
	Throttled func()
}

// OpenRangeWith is OpenRange with options.
func (r *Repository) OpenRangeWith(
	ctx context.Context, desc ocispec.Descriptor, off, n int64, options ReadOptions,
) (io.ReadCloser, error) {
	if off < 0 || n < 0 || off+n > desc.Size {
		return nil, fmt.Errorf("blob %s: range %d+%d is outside its %d bytes", desc.Digest, off, n, desc.Size)
	}
	if err := desc.Digest.Validate(); err != nil {
		return nil, fmt.Errorf("blob %q: %w", desc.Digest, err)
	}
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionPull)
	ctx = watchers{transfer: &pace.Transfer{Size: off + n}, throttled: options.Throttled}.addTo(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	reader := &blobReader{
		ctx: ctx, cancel: cancel, repo: r, desc: desc, at: off, end: off + n,
		addresses: options.Addresses,
	}
	if n > 0 {
		// The first request is sent here, so that OpenRange returns the error if the blob is missing.
		if err := reader.open(); err != nil {
			_ = reader.Close()
			return nil, r.explainRead(desc.Digest, err)
		}
	}
	return reader, nil
}

// blobReader reads the byte range [at, end) of a blob, with as many requests as necessary.
type blobReader struct {
	ctx    context.Context // of the whole read: Read takes no context
	cancel context.CancelCauseFunc
	repo   *Repository
	desc   ocispec.Descriptor
	at     int64
	end    int64

	addresses *SignedAddresses // may be nil
	body      io.ReadCloser    // of the current answer; nil if the next read has to send a request
}

// open requests the rest of the range.
func (b *blobReader) open() error {
	for {
		if err := b.request(); !b.isReplaced(err) {
			return err
		}
	}
}

// isReplaced reports whether err is the end of a slow connection, which costs no try. It tells Config.Retrying.
func (b *blobReader) isReplaced(err error) bool {
	slow := errors.Is(err, pace.ErrSlow)
	if slow && b.repo.retrying != nil {
		b.repo.retrying(Retrying{Registry: b.repo.Reference.Registry, Cause: "sends slowly on one connection"})
	}
	return slow
}

func (b *blobReader) request() error {
	req, err := http.NewRequestWithContext(b.ctx, http.MethodGet, b.repo.URL("blobs/"+b.desc.Digest.String()), nil)
	if err != nil {
		return err
	}
	if b.at > 0 || b.end < b.desc.Size {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", b.at, b.end-1))
	}
	resp, err := b.repo.requestRange(req, b.desc, b.at, b.addresses) //nolint:bodyclose // closeBody closes it
	if err != nil {
		return err
	}
	b.body = resp.Body
	if err := b.skipToStart(resp); err != nil {
		b.closeBody()
		return err
	}
	return nil
}

// skipToStart makes sure that the next byte of the body is the blob's byte b.at.
func (b *blobReader) skipToStart(resp *http.Response) error {
	skip, err := stream.CheckRange(resp, b.at, b.desc.Size)
	if other, ok := errors.AsType[*stream.RangeSizeError](err); ok {
		return b.repo.wrongBlobSize(b.desc, other.Got)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", err, errWrongContent)
	}
	if skip > 0 {
		_, err = io.CopyN(io.Discard, limitedBody{b}, skip)
	}
	return err
}

// limitedBody reads the body no faster than Config.Limiter allows.
type limitedBody struct{ reader *blobReader }

// Read implements io.Reader.
func (b limitedBody) Read(p []byte) (n int, err error) {
	if count := b.reader.repo.CountRead; count != nil {
		defer func() { count(n) }()
	}
	limiter := b.reader.repo.limiter
	if limiter == nil {
		return b.reader.body.Read(p)
	}
	n, err = b.reader.body.Read(p[:min(len(p), limiter.Burst())])
	// WaitN would fail at once if the wait ends after the context's deadline. The reader would then go on without a limit.
	turn := limiter.ReserveN(time.Now(), n)
	if ended := retry.Sleep(b.reader.ctx, turn.Delay()); ended != nil {
		turn.Cancel()
		return n, cmp.Or(err, ended)
	}
	return n, err
}

// Read implements io.Reader.
func (b *blobReader) Read(p []byte) (int, error) {
	if b.at == b.end {
		return 0, io.EOF
	}
	if len(p) == 0 || b.ctx.Err() != nil {
		return 0, context.Cause(b.ctx)
	}
	for attempt := range b.repo.Attempts(b.ctx) {
		n, err := b.readOnce(p)
		for b.isReplaced(err) && n == 0 {
			n, err = b.readOnce(p)
		}
		if n > 0 || err == nil {
			b.at += int64(n)
			return n, nil
		}
		switch {
		case b.ctx.Err() != nil:
		case StatusOf(err) != 0 || errors.Is(err, errWrongContent):
			return 0, b.repo.explainRead(b.desc.Digest, err) // the transport has retried it, or that does not help
		case attempt.Last():
			return 0, b.repo.explainRead(b.desc.Digest, fmt.Errorf("gave up at byte %d after %d tries: %w", b.at, b.repo.retry.Tries, err))
		default:
			b.repo.WillRetry(attempt, err)
		}
	}
	return 0, context.Cause(b.ctx)
}

// readOnce reads from the current answer. It sends a request if there is none.
func (b *blobReader) readOnce(p []byte) (int, error) {
	if b.body == nil {
		if err := b.open(); err != nil {
			return 0, err
		}
	}
	n, err := limitedBody{b}.Read(p[:min(int64(len(p)), b.end-b.at)])
	if err != nil {
		b.closeBody()
	}
	if errors.Is(err, io.EOF) {
		err = errShortBody
	}
	return n, err
}

func (b *blobReader) closeBody() {
	if b.body == nil {
		return
	}
	b.body.Close()
	b.body = nil
}

// Close implements io.Closer. Do not call it during a Read. To end a Read that waits, cancel the context.
func (b *blobReader) Close() error {
	b.cancel(io.ErrClosedPipe)
	b.closeBody()
	return nil
}

var errShortBody = errors.New("the registry ended the body too early")

// SendsRanges reports whether the registry sends parts of a blob. It returns false after an error.
func (r *Repository) SendsRanges(
	ctx context.Context, desc ocispec.Descriptor, options ReadOptions,
) bool {
	if desc.Digest.Validate() != nil {
		return false
	}
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionPull)
	ctx = watchers{throttled: options.Throttled}.addTo(ctx)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL("blobs/"+desc.Digest.String()), http.NoBody)
	if err != nil {
		return false
	}
	req.Header = FirstByte()
	resp, err := r.requestRange(req, desc, 0, options.Addresses)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	if stream.IsWholeRange(resp) {
		return false
	}
	_, _ = io.CopyN(io.Discard, resp.Body, 1) // which keeps the connection
	return stream.RangeSize(resp) == desc.Size
}

// FirstByte returns the header of a GET that stands in for a HEAD of a blob. Harbor's proxy cache
// answers HEAD with 404 until somebody has read the blob (goharbor/harbor#22609).
func FirstByte() http.Header { return http.Header{"Range": {"bytes=0-0"}} }
