package upload

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// verdict says how a transfer goes on after a failed attempt.
type verdict int

const (
	giveUp      verdict = iota
	afterPause          // the same again, later
	atOnce              // the same again, now
	differently         // with another method, which gets all tries again
)

// sendWithRetries repeats sendRest. Only attempts that get no further than an earlier one count
// against the limit of tries.
func (t *transfer) sendWithRetries(ctx context.Context) (err error) {
	for attempt := range t.target.Attempts(ctx) {
		err = t.sendRest(ctx)
		for t.continuesFreely(ctx, err) {
			err = t.sendRest(ctx)
		}
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			break
		}
		if t.has > t.furthest {
			t.furthest, t.setbacks = t.has, 0
			attempt.Progressed()
		}
		next := t.judgeFailure(ctx, err)
		if next == differently {
			attempt.Progressed()
		}
		if next == giveUp || attempt.Last() {
			break
		}
		if next == afterPause {
			t.target.WillRetry(attempt, err)
		} else {
			attempt.SetPause(0)
		}
	}
	if !t.saved && !registry.Unavailable(err) {
		t.dropSession(ctx)
	}
	if failed, ok := errors.AsType[streamError](err); ok {
		err = failed.error
	}
	return cmp.Or(ctx.Err(), err)
}

// continuesFreely reports whether err is no failed attempt, and prepares the next request. Logins expire every few
// minutes, and a slow connection is only replaced.
func (t *transfer) continuesFreely(ctx context.Context, err error) bool {
	switch {
	case !t.streaming:
		return false
	case errors.Is(err, pace.ErrSlow):
		t.log.Info("an upload is slow: trying a new connection")
		if t.doubt = unknown; t.last.form == onePut || t.method.refused[inChunks] {
			t.dropSession(ctx)
		}
		return true
	}
	return registry.Classify(err) == registry.Denied && t.renewLogin(ctx)
}

// judgeFailure decides how to go on after err, and prepares that.
func (t *transfer) judgeFailure(ctx context.Context, err error) verdict {
	if failed, ok := errors.AsType[streamError](err); ok {
		return t.judgeStream(ctx, failed.error)
	}
	if errors.Is(err, errPartial) {
		t.doubt = unknown
		return atOnce
	}
	class := registry.Classify(err)
	switch {
	case t.location == "":
		return giveUp // no upload could be opened
	case class == registry.Missing:
		t.setbacks++
		t.dropSession(ctx)
		return afterPause
	case class == registry.WrongDigest, class == registry.Rejected && !t.streaming:
		return t.judgeCommit(ctx)
	case class == registry.BlobTooLarge:
		t.dropSession(ctx)
	case !t.streaming: // the transport has retried this request already
	case class == registry.Throttled:
		t.doubt = probable
		return afterPause
	case class == registry.Temporary:
		t.setbacks++
		t.doubt, t.askFirst = unknown, t.askFirst || registry.StatusOf(err) == 0
		if t.setbacks > 1 && t.last.form == inChunks && t.last.length > firstChunk {
			t.method.limit = min(t.method.limit, fitParts(t.last.length/2)) // a proxy may cut long requests
		}
		if t.suspectsChunks() || t.last.form == onePut || t.method.refused[inChunks] {
			t.dropSession(ctx)
		}
		return afterPause
	case class == registry.Rejected:
		return t.judgeRefusal(ctx, registry.StatusOf(err))
	}
	return giveUp
}

// suspectsChunks reports whether the next attempt sends the blob in one request, because the registry
// may fail on a second chunk instead of refusing it. It may just as well be down, so the forms take turns.
func (t *transfer) suspectsChunks() bool {
	return t.setbacks%3 == 2 && !t.seen.appends && t.has <= firstChunk && !t.method.refused[onePatch]
}

// judgeStream handles an error of the blob's stream, which has done its own retries.
func (t *transfer) judgeStream(ctx context.Context, err error) verdict {
	if _, damaged := errors.AsType[*DamagedError](err); !damaged {
		return giveUp
	}
	restored := t.restored
	if t.dropSession(ctx); restored {
		return atOnce // perhaps the saved mark is damaged, and not the source
	}
	return giveUp
}

// judgeCommit handles a registry that has taken all bytes, but does not make a blob of them.
func (t *transfer) judgeCommit(ctx context.Context) verdict {
	resumed := t.resumed
	t.dropSession(ctx)
	switch {
	case resumed:
		return atOnce
	case t.last.form == inChunks && !t.method.refused[onePatch]:
		t.method.refused[inChunks] = true // it has not joined them correctly
		return differently
	case t.badCommit:
		return giveUp
	}
	t.badCommit = true
	return afterPause
}

// renewLogin gets a new login after a streamed request was denied. Only a request without a body can
// do that, and opening an upload is the one that needs the same rights in every registry.
func (t *transfer) renewLogin(ctx context.Context) bool {
	if t.denials++; t.denials > 2 {
		return false
	}
	spare, err := t.target.OpenUpload(ctx)
	if err != nil {
		return false
	}
	t.cancelUpload(ctx, spare.Location)
	return true
}

// judgeRefusal handles a registry that has rejected the last request.
func (t *transfer) judgeRefusal(ctx context.Context, status int) verdict {
	wrongOffset := status == http.StatusRequestedRangeNotSatisfiable
	switch {
	case status == http.StatusExpectationFailed && t.askFirst:
		t.askFirst = false // a proxy does not know the header
		return atOnce
	case wrongOffset && t.asked && t.badOffset != t.has && t.badOffset != t.has+1:
		// The registry may have been writing the broken request when it was asked.
		t.badOffset, t.doubt = t.has, unknown
		return afterPause
	case t.asked && status != http.StatusRequestEntityTooLarge:
		t.dropSession(ctx) // it cannot continue, which says nothing about a new upload
		return atOnce
	}
	next, ok := t.method.afterRefusal(t.last, status, t.seen)
	switch {
	case !ok && wrongOffset && t.seen.appends:
		t.doubt = unknown
		return afterPause
	case !ok:
		t.dropSession(ctx)
		return giveUp
	case t.has == 0 || next.refused[inChunks]:
		t.dropSession(ctx)
	default:
		t.doubt = probable
	}
	t.method = next
	return differently
}

// findOffset asks how many bytes the registry has, if that is in doubt. It drops an upload that
// cannot be continued, as distribution 2.8 and Harbor leave it after a broken request.
func (t *transfer) findOffset(ctx context.Context) error {
	if t.doubt == certain {
		return nil
	}
	location, has, err := t.target.UploadStatus(ctx, t.location)
	// Quay's status is one byte too high (endpoints/v2/blob.py, fetch_existing_upload).
	if has > 0 && (has == t.has+1 || has == t.blob.Size+1 || has == t.badOffset) {
		has--
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case t.doubt == probable && (err != nil || has <= t.has):
	case registry.Unavailable(err) && registry.Classify(err) != registry.Rejected:
		return err // it may still have the upload
	case err != nil, t.mark != nil && has < t.mark.At, t.blob.Size >= 0 && has > t.blob.Size:
		t.dropSession(ctx)
	default:
		if t.restored && !t.resumed {
			t.inherited = has
		}
		t.location, t.has, t.asked, t.resumed = location, has, has > 0, t.resumed || has > 0
	}
	t.doubt = certain
	return nil
}

// dropSession ends the current upload. The next attempt begins at byte 0.
func (t *transfer) dropSession(ctx context.Context) {
	if t.location != "" {
		t.cancelUpload(ctx, t.location)
	}
	if t.saved && t.blob.Forget != nil {
		t.blob.Forget()
	}
	t.session = session{}
}

// cancelUpload frees the space of an upload, also after ctx has ended.
func (t *transfer) cancelUpload(ctx context.Context, location string) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer stop()
	_ = t.target.CancelUpload(ctx, location) // registries that cannot do it delete uploads after a while
}
