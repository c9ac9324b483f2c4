package pullthrough

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// pulledBlob is a blob that containerd has requested. It has one transfer, however many readers it has.
type pulledBlob struct {
	blobKey
	started chan struct{} // closed when layer or err is set
	layer   *transfer.Layer
	err     error

	// Server.mu guards these.
	readers   int
	idleSince time.Time
	timer     *time.Timer // calls release; nil while there are readers
}

// blobKey identifies a blob in one registry. A registry can say something wrong about a blob, or send it slowly. This
// must not harm clients that pull the blob from another registry.
type blobKey struct {
	digest   digest.Digest
	upstream string
}

// openArriving adds a reader to the blob, and starts its transfer if there is none. While the blob is not
// confirmed, the reader may get only bytes from its own registry. If the node already has a copy of an unconfirmed
// blob, the error is errUnconfirmed, because the copy may have come from another registry.
func (s *Server) openArriving(ctx context.Context, reference string, d digest.Digest, state mirrorclient.BlobState) (*arrivingBlob, error) {
	b, err := s.addReader(ctx, reference, d, state)
	if err != nil {
		return nil, err
	}
	select {
	case <-b.started:
		err = b.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		s.removeReader(b)
		return nil, err
	}
	reader := &arrivingBlob{server: s, blob: b, unconfirmed: !state.Confirmed, reference: reference}
	if reader.isStoredLayer() {
		reader.heldUntil = time.Now().Add(digestPatience)
	}
	reader.advancedAtNode() // what has arrived so far is no progress
	return reader, nil
}

func (s *Server) addReader(ctx context.Context, reference string, d digest.Digest, state mirrorclient.BlobState) (*pulledBlob, error) {
	upstream, _, _ := strings.Cut(reference, "/")
	key := blobKey{d, upstream}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, transfer.ErrClosed
	}
	b := s.blobs[key]
	if b == nil {
		b = &pulledBlob{blobKey: key, started: make(chan struct{})}
		s.blobs[key] = b
		s.ending.Go(func() {
			b.layer, b.err = s.startTransfer(context.WithoutCancel(ctx), reference, d, state)
			close(b.started)
		})
	}
	b.readers++
	b.stopTimer()
	return b, nil
}

func (s *Server) startTransfer(ctx context.Context, reference string, d digest.Digest, state mirrorclient.BlobState) (*transfer.Layer, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	spec := transfer.RawBlob(d, state.Size)
	if !state.Confirmed {
		blob, err := s.cfg.Store.OpenBlob(ctx, spec.Key())
		if err == nil {
			return nil, errors.Join(errUnconfirmed, blob.Close())
		}
		if !errors.Is(err, store.ErrNotFound) {
			return nil, err
		}
	}
	// Most blobs of images are small. If each counted as awaited at once, the mirror would send them instead of the peers.
	lateAt := time.Now().Add(2 * time.Second)
	return s.cfg.Transfers.Open(ctx, transfer.Request{
		Spec: spec, Reference: reference, AnyRoot: state.Confirmed, Streamed: true,
		Awaited: func() bool { return time.Now().After(lateAt) && s.Pending() > 0 },
	})
}

// removeReader removes a reader. After the last one, the blob is kept for Config.KeepFor, unless it could not be
// fetched.
func (s *Server) removeReader(b *pulledBlob) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b.readers--
	if b.readers > 0 {
		return
	}
	if b.hasStarted() {
		if b.err != nil {
			if s.blobs[b.blobKey] == b {
				delete(s.blobs, b.blobKey)
			}
			return
		}
		if b.layer.Err() != nil { // the next reader starts another transfer
			s.remove(b)
			return
		}
	}
	b.idleSince = time.Now()
	b.timer = time.AfterFunc(s.cfg.KeepFor, func() { s.release(b) })
	s.limitIdle()
}

func (b *pulledBlob) hasStarted() bool { return isClosed(b.started) }

func (b *pulledBlob) stopTimer() {
	if b.timer != nil {
		b.timer.Stop()
		b.timer = nil
	}
}
