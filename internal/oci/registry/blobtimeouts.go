package registry

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

// blobTimeouts says how long the first byte of a blob may take. Some caches, such as Nexus, read the whole blob before
// they send its first byte, and some of them start again if the client has hung up. But a connection may also hang. So
// the timeout for a blob starts at quickHeader, and doubles each time it expires: 15 s, 30 s, 60 s, ... up to
// slowHeader.
type blobTimeouts struct {
	mu     sync.Mutex
	byPath map[string]time.Duration // of blobs that had a timeout
}

// maxTimeouts is the maximum number of blobs that are remembered.
const maxTimeouts = 1024

func (b *blobTimeouts) get(path string) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(quickHeader, b.byPath[path])
}

// note records the end of a wait for a blob, and whether it was a timeout.
func (b *blobTimeouts) note(path string, wait time.Duration, timeout bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !timeout {
		delete(b.byPath, path)
		return
	}
	if b.byPath == nil || len(b.byPath) >= maxTimeouts {
		b.byPath = map[string]time.Duration{}
	}
	b.byPath[path] = min(2*wait, slowHeader)
}

// limitBlobWait cancels a request for a blob if the answer does not begin in time. It also cancels the request if the
// registry does not answer other requests either. The caller calls answered with the request's error. For mirrors,
// Liveness does the same.
//
//nolint:contextcheck // answered ends the pings
func (t *transport) limitBlobWait(ctx context.Context, cancel context.CancelCauseFunc, call *call, at *url.URL) (answered func(error)) {
	wait := t.timeouts.get(at.Path)
	timeout := time.AfterFunc(wait, func() { cancel(errStalled) })
	pinging, stop := context.WithCancel(context.Background()) // without ctx's trace: their answers are not the blob's
	var group sync.WaitGroup
	group.Go(func() {
		for pause := pingAfter; retry.Sleep(pinging, pause) == nil; pause = quickHeader {
			err := t.ping(pinging, at)
			switch {
			case pinging.Err() != nil:
			case err == nil:
				call.noteBytes()
			case timedOut(err):
				cancel(&silentError{at.Host})
				return
			}
		}
	})
	return func(err error) {
		timeout.Stop()
		stop()
		group.Wait()
		if err == nil || errors.Is(context.Cause(ctx), errStalled) {
			t.timeouts.note(at.Path, wait, err != nil)
		}
	}
}
