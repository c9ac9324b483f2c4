package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// smallBlob is the largest blob that Check reads whole, in bytes. That takes about as long as a round trip.
	smallBlob = 256 << 10
	// checkTries is how often an answer has to break off until Check blames the blob, and not the connection.
	checkTries = 3
)

// Errors of Check.
var (
	// ErrDamaged means that a registry claims to have some content, but cannot send it.
	ErrDamaged = errors.New("it is damaged in the registry")
	// ErrUnread means that a blob has the right size, but that this client cannot read blobs.
	ErrUnread = errors.New("only the sizes of the blobs are checked, because they cannot be read from here")
)

// Check finds out whether the repository can send a manifest or a blob. HEAD does not show that: a registry's cache
// still lists a blob that was collected or cut short (distribution/distribution#4702).
//
// Check verifies the digest of manifests and small blobs. Of a larger blob it compares the size and reads the last
// byte, so it does not find changed bytes. The error may be errdef.ErrNotFound, ErrDamaged or ErrUnread.
func (r *Repository) Check(ctx context.Context, desc ocispec.Descriptor) error {
	if model.IsManifest(desc.MediaType) {
		_, err := r.readManifest(ctx, desc)
		if wrong, ok := errors.AsType[*MismatchError](err); ok {
			return fmt.Errorf("%w: its bytes are %s", ErrDamaged, wrong.Got)
		}
		return err
	}
	if err := desc.Digest.Validate(); err != nil {
		return fmt.Errorf("blob %.100q: %w", desc.Digest, err)
	}
	why := r.unreadable.Load() // each further try could wait for minutes
	if why == nil {
		err := r.checkBlob(ctx, desc)
		if !r.onlyWrites(err) {
			return err
		}
		why = &err
	}
	if err := r.compareSize(ctx, desc); err != nil {
		return err
	}
	r.unreadable.Store(why)
	return r.Unread()
}

// Unread returns ErrUnread if Check has returned it.
func (r *Repository) Unread() error {
	if why := r.unreadable.Load(); why != nil {
		return fmt.Errorf("%w: %w", ErrUnread, *why)
	}
	return nil
}

// onlyWrites reports whether err means that this client can write blobs at most. A login for Amazon ECR needs another
// right to read them, and a firewall may admit a registry, but not its object store.
func (r *Repository) onlyWrites(err error) bool {
	if failed, ok := errors.AsType[*url.Error](err); ok && !retry.Ended(err) {
		return !strings.HasPrefix(failed.URL, r.URL(""))
	}
	return Classify(err) == Denied
}

// checkBlob is readProof with retries.
func (r *Repository) checkBlob(ctx context.Context, desc ocispec.Descriptor) error {
	op := "check blob " + desc.Digest.String()
	policy := r.retry
	policy.Tries = checkTries
	for attempt := range policy.Attempts(ctx) {
		err := r.readProof(ctx, desc)
		endsEarly := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		switch {
		case err == nil, errors.Is(err, ErrDamaged):
			return err
		case isAnswer(err): // the transport has retried it
			return r.Explain(op, err)
		case attempt.Last() && endsEarly:
			return fmt.Errorf("%w: its bytes end too early", ErrDamaged)
		case attempt.Last():
			return r.Explain(op, err)
		}
	}
	return ctx.Err()
}

// readProof reads a small blob, or the last byte of a large one.
func (r *Repository) readProof(ctx context.Context, desc ocispec.Descriptor) error {
	var header http.Header
	if desc.Size > smallBlob {
		header = http.Header{"Range": {fmt.Sprintf("bytes=%d-%[1]d", desc.Size-1)}}
	}
	resp, err := r.getPart(ctx, desc.Digest, header)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	size := stream.RangeSize(resp)
	if size >= 0 && size != desc.Size {
		return wrongSize(size, desc)
	}
	if desc.Size <= smallBlob {
		raw, err := io.ReadAll(io.LimitReader(resp.Body, desc.Size+1))
		if err == nil && verifyDigest(desc.Digest, raw) != nil {
			return fmt.Errorf("%w: its bytes have another digest", ErrDamaged)
		}
		return err
	}
	// If the registry sends no ranges, this is the first byte.
	if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil || size >= 0 {
		return err
	}
	return r.compareSize(ctx, desc)
}

// compareSize returns ErrDamaged if the registry tells another size of a blob. It need not tell any.
func (r *Repository) compareSize(ctx context.Context, desc ocispec.Descriptor) error {
	head, err := r.head(ctx, "blobs/", desc.Digest, nil)
	info, err := r.completeBlobInfo(ctx, desc.Digest, head, err)
	if err == nil && info.Size >= 0 && info.Size != desc.Size {
		return wrongSize(info.Size, desc)
	}
	return r.Explain("look up "+desc.Digest.String(), err)
}

func wrongSize(size int64, desc ocispec.Descriptor) error {
	return fmt.Errorf("%w: it has %d bytes instead of %d", ErrDamaged, size, desc.Size)
}
