package endpoint

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// This file sends containerd to the registry when a request makes no progress, whatever the cause is.
// After a broken connection, containerd asks for the rest of the blob. It begins with the first host
// again, and goes on to the next one only after an error (containerd, core/remotes/docker/fetcher.go).

const (
	// patience is how long a request may make no progress. A mirror needs 10 s to notice that its
	// registry is silent, and containerd waits 30 s for the header of an answer.
	patience = 20 * time.Second
	// For doubtTime after a request has waited in vain, those for the same registry get only
	// shortPatience. Otherwise an image with 30 layers would wait 30 times. That is still enough for
	// what the node or the mirror has on its disk.
	shortPatience, doubtTime = 3 * time.Second, 2 * time.Minute
	// longWait is from when a failed request has waited in vain. It exceeds shortPatience, so that a
	// slow but working mirror is not doubted for ever.
	longWait = 5 * time.Second
	// refusalTime is how long a blob is refused after its answer has broken off.
	refusalTime = 10 * time.Second
	// maxRemembered limits the doubted registries, and the refused blobs.
	maxRemembered = 1024
)

var errBrokenOff = errors.New("this node has just failed to send the blob: ask the registry itself")

// registryBlob is a blob of one registry. A registry that stalls must not harm the pulls from others.
type registryBlob struct{ registry, digest string }

// failures is what the endpoint remembers of failed requests.
type failures struct {
	doubted   *recent.Map[string, struct{}] // by registry
	brokenOff *recent.Map[registryBlob, struct{}]
}

func newFailures() failures {
	return failures{
		doubted:   recent.New[string, struct{}](doubtTime, maxRemembered),
		brokenOff: recent.New[registryBlob, struct{}](refusalTime, maxRemembered),
	}
}

func (f failures) patienceWith(registry string) time.Duration {
	if _, _, isDoubted := f.doubted.Get(registry, time.Now()); isDoubted {
		return shortPatience
	}
	return patience
}

func (f failures) noteWait(registry string, inVain time.Duration) {
	if inVain >= longWait {
		f.doubted.Put(registry, struct{}{}, time.Now())
	}
}

// serveOrStepAside serves a blob or a manifest of the registry ns, for as long as that makes progress.
func (e *Endpoint) serveOrStepAside(w http.ResponseWriter, r *http.Request, ns string, t pullapi.Target) error {
	blob := registryBlob{ns, t.Reference}
	if _, _, isRefused := e.failures.brokenOff.Get(blob, time.Now()); isRefused && t.Kind == pullapi.Blobs {
		return errBrokenOff
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	limit := e.failures.patienceWith(ns)
	giveUp := func() { // it notes the failure itself, because the request may never return
		e.failures.noteWait(ns, limit)
		e.failures.brokenOff.Put(blob, struct{}{}, time.Now())
		cancel(fmt.Errorf("this node has made no progress for %v: ask the registry itself", limit))
		e.stalls.Inc()
		e.log.Warn("a pull makes no progress, so containerd gets the rest from the registry: check the mirror, and the node's disk",
			"registry", ns, "repository", t.Repository, "reference", t.Reference, "seconds", limit.Seconds())
	}
	dog := startWatchdog(limit, giveUp, func() { tlsbatch.Abort(ctx) })
	defer dog.stop()

	var err error
	if t.Kind == pullapi.Blobs {
		err = e.serveBlob(w, r.WithContext(ctx), ns, t, dog)
	} else {
		err = e.serveManifest(w, r.WithContext(ctx), ns, t)
	}
	_, isBroken := errors.AsType[*pullapi.BrokenError](err)
	clientLeft := r.Context().Err() != nil || dog.clientFailed()
	switch {
	case err == nil, clientLeft:
	case isBroken:
		e.failures.brokenOff.Put(blob, struct{}{}, time.Now())
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case refusalFor(t, err).status >= http.StatusInternalServerError:
		e.failures.noteWait(ns, dog.silence())
	}
	return err
}
