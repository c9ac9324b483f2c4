package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// transfer is one call of Send.
type transfer struct {
	session
	target Target
	blob   Blob
	method method
	seen   evidence
	pace   pace.Transfer
	turn   *turn
	caller readahead.Caller
	meter  *flowmeter.Meter // may be nil
	log    *slog.Logger

	sockets   *sockets
	wire      atomic.Pointer[wire] // of the running request, or nil
	confirmed atomic.Int64         // the end of the last request that has succeeded

	last      request // the last one with bytes
	streaming bool    // it has not succeeded
	badCommit bool    // a commit of one request has failed
	furthest  int64   // the most bytes that the registry has had
	setbacks  int     // broken and lost requests since furthest has grown
	denials   int     // refused logins since the last accepted request
	askFirst  bool    // see registry.Part
}

// session is one upload at the registry. A transfer begins another one if the registry loses it.
type session struct {
	location  string
	has       int64 // bytes at the registry
	mark      *Mark // the last one that is not after has; nil means the beginning
	saved     bool  // a later process can continue
	restored  bool  // an earlier process has begun it
	inherited int64 // what that process had sent

	doubt     doubt // about has
	asked     bool  // has is from the upload's status, and no request has confirmed it yet
	resumed   bool  // asked has been true
	badOffset int64 // at which the registry has refused to continue, or 0
}

// doubt says whether the registry has to be asked how many bytes it has.
type doubt int

const (
	certain  doubt = iota
	probable       // a request was refused, so session.has is a good guess
	unknown
)

func newTransfer(target Target, blob Blob, m method, log *slog.Logger) *transfer {
	t := &transfer{target: target, blob: blob, method: m, pace: pace.Transfer{Size: blob.Size}, log: log}
	if saved := blob.Saved; saved != nil {
		t.session = session{location: blob.Location, has: saved.At, mark: saved, saved: true, restored: true, doubt: unknown}
	}
	return t
}

// sendRest is one attempt: it sends what the registry lacks, and commits the blob.
func (t *transfer) sendRest(ctx context.Context) error {
	t.streaming = false
	if err := t.findOffset(ctx); err != nil {
		return err
	}
	form := t.chooseForm()
	if form == onePut && t.blob.Digest == "" || form != onePatch && t.blob.Size < 0 {
		size, d, err := Measure(ctx, t.blob, t.caller)
		if err != nil {
			return streamError{err}
		}
		t.blob.Size, t.pace.Size, t.blob.Digest = size, size, d
		form = t.chooseForm()
	}
	defer t.turn.pause()
	if err := t.wait(ctx, t.turn.waitToRead); err != nil {
		return err
	}
	feed := startFeed(ctx, cmp.Or(t.mark, &Mark{Open: t.blob.Open}), t.blob.Size, t.turn, t.caller)
	defer feed.close()
	t.confirmed.Store(t.has)
	defer t.turn.follow(ctx, feed, t.delivered)()
	if err := t.turn.waitToSend(ctx); err != nil {
		return err
	}
	// Bytes that the registry has beyond the mark are hashed, but not sent.
	if err := feed.skipTo(t.has); err != nil {
		return err
	}
	if t.location == "" {
		opened, err := t.target.OpenUpload(ctx)
		if err != nil {
			return err
		}
		t.location, t.seen.minChunk = opened.Location, min(opened.MinChunk, 1<<50)
	}
	var err error
	if form == inChunks {
		err = t.sendChunks(ctx, feed)
	} else {
		_, err = t.sendPart(ctx, feed, request{form: form, length: t.blob.Size})
	}
	if err != nil || form == onePut {
		return err
	}
	if err := feed.skipTo(math.MaxInt64); err != nil {
		return err
	}
	return t.target.CommitUpload(ctx, t.location, feed.current.digest, feed.at)
}

// delivered returns how many bytes have reached the registry. Any goroutine may call it.
func (t *transfer) delivered() int64 {
	if w := t.wire.Load(); w != nil {
		return w.delivered()
	}
	return t.confirmed.Load()
}

func (t *transfer) wait(ctx context.Context, forTurn func(context.Context) error) error {
	if err := forTurn(ctx); err != nil {
		return err
	}
	if t.blob.Wait == nil {
		return nil
	}
	if err := t.blob.Wait(ctx); err != nil {
		return streamError{err}
	}
	return nil
}

func (t *transfer) chooseForm() form {
	switch {
	case t.has > 0:
		return inChunks
	case t.suspectsChunks():
		return onePatch
	}
	return t.method.formFor(t.blob)
}

// Measure reads a blob to its end without sending it, and returns its size and digest.
func Measure(
	ctx context.Context, blob Blob, caller readahead.Caller,
) (int64, digest.Digest, error) {
	feed := startFeed(ctx, &Mark{Open: blob.Open}, blob.Size, nil, caller)
	defer feed.close()
	if failed, ok := errors.AsType[streamError](feed.skipTo(math.MaxInt64)); ok {
		return 0, "", failed.error
	}
	return feed.at, feed.current.digest, nil
}

// errPartial means that a registry has answered a request although it has not taken all of its bytes.
var errPartial = errors.New("the registry took only a part of a request")

// sendChunks sends the rest of the blob in growing chunks, and saves the progress after each one.
func (t *transfer) sendChunks(ctx context.Context, feed *feed) error {
	for first, length := t.has, int64(firstChunk); t.has < t.blob.Size; {
		if err := feed.skipTo(t.has); err != nil { // an open request should not wait for the source
			return err
		}
		end := chunkEnd(t.has, min(t.turn.shorten(length), t.method.limit), t.seen.minChunk, t.blob.Size)
		r, began := request{inChunks, t.has, end - t.has}, time.Now()
		answer, err := t.sendPart(ctx, feed, r)
		if err != nil {
			return err
		}
		if t.tookPart(ctx, r, answer) {
			return errPartial
		}
		t.seen.longest, t.seen.appends = max(t.seen.longest, r.length), t.seen.appends || r.offset > 0
		t.has, t.asked = end, false
		if err := t.saveMark(feed.current.mark); err != nil {
			return streamError{fmt.Errorf("save the progress of an upload: %w", err)}
		}
		t.reportProgress(end)
		length = nextChunk(r.length, time.Since(began), end-first, t.blob.Size)
		if end < t.blob.Size {
			if err := t.wait(ctx, t.turn.waitToSend); err != nil {
				return err
			}
		}
	}
	return nil
}

// tookPart reports whether the registry has taken only a part of a chunk. Its answer alone does not
// prove that: the Range of Amazon ECR stays at the first chunk (aws/containers-roadmap#2831).
func (t *transfer) tookPart(ctx context.Context, r request, answer registry.Upload) bool {
	end := r.offset + r.length
	if answer.Size <= r.offset || answer.Size >= end {
		return false
	}
	_, has, err := t.target.UploadStatus(ctx, t.location)
	return err == nil && has < end
}

func (t *transfer) saveMark(m *Mark) error {
	if m == nil || m.At != t.has {
		return nil
	}
	if t.mark = m; m.Save == nil {
		return nil
	}
	t.saved = true
	return m.Save(t.location)
}

// sendPart sends one request with the next bytes of the feed.
func (t *transfer) sendPart(ctx context.Context, feed *feed, r request) (registry.Upload, error) {
	b := &body{feed: feed, meter: t.meter, end: r.offset + r.length, detached: make(chan struct{})}
	if r.length < 0 {
		b.end = math.MaxInt64
	}
	part := registry.Part{
		Body: b, Offset: r.offset, Length: r.length, Whole: r.form != inChunks,
		AskFirst: t.askFirst, Transfer: &t.pace,
	}
	if r.form == onePut {
		part.Commit, b.commits = t.blob.Digest, true
	}
	t.last, t.streaming = r, true
	var watching sync.WaitGroup
	w := &wire{body: b}
	t.wire.Store(w)
	watching.Go(func() { t.watchProgress(w) })
	answer, err := t.target.SendPart(t.sockets.attach(ctx, w), t.location, part)
	t.wire.Store(nil)
	b.detach()
	watching.Wait()
	if err == nil {
		t.location = answer.Location
		t.confirmed.Store(feed.at)
	}
	if err = cmp.Or(feed.current.err, err); err != nil {
		return answer, err
	}
	t.streaming, t.denials = false, 0
	if feed.at < r.offset+r.length {
		return answer, errPartial
	}
	return answer, nil
}

// watchProgress reports the bytes of a long request while they are on their way, so that the progress
// does not stand still. Short requests count only when the registry has confirmed them.
func (t *transfer) watchProgress(w *wire) {
	for wait := 2 * time.Second; ; wait = time.Second / 10 {
		select {
		case <-w.body.detached:
			return
		case <-time.After(wait):
			t.reportProgress(max(w.body.taken.Load(), t.has))
			t.sockets.advise(w, t.location)
		}
	}
}

func (t *transfer) reportProgress(done int64) {
	if t.blob.Progress != nil && done < t.blob.Size {
		t.blob.Progress(done)
	}
}
