package endpoint

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// answerTime is how long a request may take to end after it was given up. A read from a hung disk
	// ignores its context.
	answerTime = time.Second
	// headerTime is when the header of a blob is sent even without its first byte. After 30 s,
	// containerd would take a slow link for a failure.
	headerTime = 25 * time.Second
	// longestSilence limits how long containerd gets no byte although the blob makes progress. After
	// five minutes, it would fail the whole pull (its setting image_pull_progress_timeout).
	longestSilence = 4 * time.Minute
	// pollsPerLimit is how often a blob is asked for its progress before it is given up.
	pollsPerLimit = 4
)

// watchdog notices that a request makes no progress. The time that containerd takes to read does not count.
type watchdog struct {
	limit time.Duration
	began time.Time

	mu       sync.Mutex
	timer    *time.Timer // calls giveUp, and later abort
	ended    bool        // it has given up, or was stopped
	sending  bool
	lastSent time.Time
	sendErr  error
}

// startWatchdog calls giveUp after limit without progress, and abort unless stop follows within answerTime.
func startWatchdog(limit time.Duration, giveUp, abort func()) *watchdog {
	d := &watchdog{limit: limit, began: time.Now(), lastSent: time.Now()}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timer = time.AfterFunc(limit, func() {
		if d.expire(abort) {
			giveUp()
		}
	})
	return d
}

// expire reports whether the watchdog was still running, and then schedules abort.
func (d *watchdog) expire(abort func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended || d.sending {
		return false
	}
	d.ended, d.timer = true, time.AfterFunc(answerTime, abort)
	return true
}

func (d *watchdog) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	d.timer.Stop()
}

// noteProgress begins the limit again, although containerd has got nothing.
func (d *watchdog) noteProgress() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.ended && time.Since(d.lastSent)+d.limit <= longestSilence {
		d.timer.Reset(d.limit)
	}
}

// send calls write, which sends bytes to containerd.
func (d *watchdog) send(write func() error) error {
	d.mu.Lock()
	d.sending = true
	d.mu.Unlock()
	err := write()
	d.mu.Lock()
	d.sending, d.lastSent, d.sendErr = false, time.Now(), err
	d.mu.Unlock()
	d.noteProgress()
	return err
}

// silence returns how long containerd has been waiting for a byte.
func (d *watchdog) silence() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sending {
		return 0
	}
	return time.Since(d.lastSent)
}

// clientFailed reports whether containerd did not take the last bytes.
func (d *watchdog) clientFailed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sendErr != nil
}

// watchedBlob tells a watchdog about the progress of a blob.
type watchedBlob struct {
	pullapi.Blob
	dog    *watchdog
	answer *http.ResponseController
	// next is the offset of the byte for which containerd waits.
	next atomic.Int64
	// isLate means that Wait has returned without the first byte.
	isLate bool
}

// serveWatched is pullapi.ServeBlob under a watchdog.
func serveWatched(w http.ResponseWriter, r *http.Request, t pullapi.Target, blob pullapi.Blob, dog *watchdog) (int64, error) {
	watched := &watchedBlob{Blob: blob, dog: dog, answer: http.NewResponseController(w)}
	ctx, cancel := context.WithCancel(r.Context())
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	if arriving, ok := blob.(pullapi.ArrivingBlob); ok {
		following.Go(func() { watched.follow(ctx, arriving) })
	}
	d, _ := t.Digest()
	return pullapi.ServeBlob(w, r, d, watched)
}

// follow notes the progress that containerd does not see, until ctx ends.
func (b *watchedBlob) follow(ctx context.Context, arriving pullapi.ArrivingBlob) {
	interval := b.dog.limit / pollsPerLimit
	for retry.Sleep(ctx, interval) == nil {
		limited, cancel := context.WithTimeout(ctx, interval)
		if b.dog.silence() > 0 && arriving.Advanced(limited, b.next.Load()) {
			b.dog.noteProgress()
		}
		cancel()
	}
}

// Wait implements pullapi.Blob. After headerTime, it leaves the rest of the wait to CopyRange.
func (b *watchedBlob) Wait(ctx context.Context, off int64) error {
	b.next.Store(off)
	limited, cancel := context.WithDeadline(ctx, b.dog.began.Add(headerTime))
	defer cancel()
	err := b.Blob.Wait(limited, off)
	if b.isLate = err != nil && limited.Err() != nil && ctx.Err() == nil; b.isLate {
		return nil
	}
	return err
}

// CopyRange implements pullapi.Blob.
func (b *watchedBlob) CopyRange(ctx context.Context, w io.Writer, off, n int64) error {
	if b.isLate {
		if err := b.answer.Flush(); err != nil {
			return err
		}
		if err := b.Blob.Wait(ctx, off); err != nil {
			return err
		}
	}
	return b.Blob.CopyRange(ctx, watchedWriter{w, b}, off, n)
}

type watchedWriter struct {
	body io.Writer
	blob *watchedBlob
}

// Write implements io.Writer.
func (w watchedWriter) Write(p []byte) (n int, err error) {
	err = w.blob.dog.send(func() error {
		n, err = w.body.Write(p)
		return err
	})
	w.blob.next.Add(int64(n))
	return n, err
}
