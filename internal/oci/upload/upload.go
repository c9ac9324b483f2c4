// Package upload sends blobs to a registry. Push, copy and restore of internal/model/publish all use it.
//
// Registries differ in the requests that they take, so an Uploader learns that from their answers
// (method.go). It prefers chunks, because an interrupted upload then continues after the last one.
// A request is streamed while the blob is read (feed.go): its length costs no memory. After a
// failure, the blob is read again from a Mark (transfer.go, recover.go). Trials find out how
// many blobs at once fill the link (turns.go, gauge.go), within a shared limit (budget.go).
//
// A blob is committed only after its Stream has verified all of its bytes.
package upload

import (
	"context"
	"iter"
	"log/slog"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Block is how many bytes are read from a Stream at once. Marks are at its multiples.
const Block = 512 << 10

// Target is a repository. *registry.Repository implements it, and documents the methods.
type Target interface {
	OpenUpload(ctx context.Context) (registry.Upload, error)
	SendPart(ctx context.Context, location string, p registry.Part) (registry.Upload, error)
	UploadStatus(ctx context.Context, location string) (next string, offset int64, err error)
	CommitUpload(ctx context.Context, location string, d digest.Digest, size int64) error
	CancelUpload(ctx context.Context, location string) error
	Attempts(ctx context.Context) iter.Seq[*retry.Attempt]
	WillRetry(attempt *retry.Attempt, err error)
}

// Stream reads a blob in order, and hashes it. One goroutine at a time uses it.
type Stream interface {
	// Fill reads the next bytes. It fills buf unless the blob ends.
	Fill(ctx context.Context, buf []byte) (int, error)
	// Mark returns the current position, or nil if a stream cannot begin there.
	Mark() (*Mark, error)
	// Finish verifies the blob after its last byte, and returns its digest.
	Finish() (digest.Digest, error)
	Close()
}

// OpenFunc opens a Stream, which passes caller on to its source.
type OpenFunc func(ctx context.Context, caller readahead.Caller) (Stream, error)

// Mark is a position in a blob, together with the state of its hashes there.
type Mark struct {
	At int64
	// Open returns a stream that begins at byte At.
	Open OpenFunc
	// Save stores the mark for the next process. It may be nil.
	Save func(location string) error
}

// Blob is what Send sends.
type Blob struct {
	// Size is -1 and Digest is "" if they are known only after the blob was read.
	Size   int64
	Digest digest.Digest
	// Open returns a stream that begins at byte 0.
	Open OpenFunc
	// Saved is the mark that an earlier process has saved with Location, or nil.
	Saved    *Mark
	Location string
	// Forget deletes the saved mark. It may be nil.
	Forget func()
	// Wait is called before each request with bytes, and may delay it. It may be nil.
	Wait func(ctx context.Context) error
	// Progress gets the number of bytes that were sent, except for the last ones. It may be nil.
	Progress func(done int64)
}

// DamagedError is how a Stream says that its bytes, or the mark that it began at, were wrong. Such
// an upload is never continued.
type DamagedError struct{ Err error }

// Error implements error.
func (e *DamagedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *DamagedError) Unwrap() error { return e.Err }

// Uploader sends blobs to one repository. Several goroutines may use it.
type Uploader struct {
	// Turns decides how many blobs are sent at once. It may be nil.
	Turns *Turns
	// Meter is told for how long uploads wait for the registry. It may be nil.
	Meter *flowmeter.Meter

	target  Target
	log     *slog.Logger
	sockets sockets

	mu      sync.Mutex
	learned method
}

// New returns an Uploader that knows nothing about its registry yet.
func New(target Target, log *slog.Logger) *Uploader {
	return &Uploader{target: target, log: log, sockets: sockets{log: log}, learned: method{limit: maxChunk}}
}

// AvoidBBR keeps the host's congestion control. Call it before Send.
func (u *Uploader) AvoidBBR() { u.sockets.noBBR = true }

// Send uploads a blob, and commits it. resumed is the number of bytes that an earlier process had
// sent. The error is that of the stream or that of the registry.
func (u *Uploader) Send(ctx context.Context, blob Blob) (resumed int64, err error) {
	u.mu.Lock()
	first := u.learned
	u.mu.Unlock()
	t := newTransfer(meteredTarget{u.target, u.Meter}, blob, first, u.log)
	t.turn, t.sockets = u.Turns.join(blob.Size), &u.sockets
	t.caller, t.meter = u.Turns.Caller(), u.Meter
	defer t.turn.end()
	if err := t.sendWithRetries(ctx); err != nil {
		return 0, err
	}
	if t.method != first && t.blob.Size > Block { // a small blob passes almost any registry
		u.learn(t.method)
	}
	return t.inherited, nil
}

// learn makes later blobs begin with the method that has worked.
func (u *Uploader) learn(m method) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if m.refused[inChunks] && !u.learned.refused[inChunks] {
		u.log.Info("the registry refuses large chunks: each layer is sent in one request, and starts again if it is interrupted")
	}
	if m.limit < u.learned.limit {
		u.log.Info("the registry or a proxy takes no long requests: chunks stay short", "bytes", m.limit)
	}
	u.learned = m
}

// Bytes returns a blob that is in memory. d is its digest.
func Bytes(content []byte, d digest.Digest) Blob {
	return Blob{Size: int64(len(content)), Digest: d, Open: func(context.Context, readahead.Caller) (Stream, error) {
		return &memoryStream{content, d}, nil
	}}
}

type memoryStream struct {
	rest   []byte
	digest digest.Digest
}

func (s *memoryStream) Fill(_ context.Context, buf []byte) (int, error) {
	n := copy(buf, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *memoryStream) Mark() (*Mark, error)           { return nil, nil }
func (s *memoryStream) Finish() (digest.Digest, error) { return s.digest, nil }
func (s *memoryStream) Close()                         {}
