// Package remote downloads files for the sources that read over a network (bucket, modelhub). It
// reads several ranges of a file ahead, so that one file gets more than the bandwidth of one
// connection. It repeats requests that failed, and replaces connections that are too slow.
//
//	Options.Open -> readahead.Open -> Options.Repeat -> File.Request, one HTTP request
package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Options say how a source reads over a network. The zero value is usable.
type Options struct {
	// ReadAhead is the number of ranges of an open file that are requested at once. 0 means 4, and
	// more while that is faster, up to 32 for all open files. A far server gets 16 from the start.
	ReadAhead int
	// RangeBytes is the length of a range. 0 means 4 MiB: long enough that the round trip does not
	// matter. The requested ranges are held in memory.
	RangeBytes int
	// Retry says how often a request is repeated. If Retry.Tries is 0, retry.Default is used.
	Retry retry.Policy
	// Stall is how long a server may send nothing before the request is repeated. 0 means 30 s.
	// A connection that is slow for a third of this time is replaced.
	Stall time.Duration
	// CountRead is told of the bytes of files that arrive, by several goroutines. It may be nil.
	CountRead func(n int)
	// Paused is told of each pause before a request is repeated.
	Paused PauseFunc
	// Log may be nil.
	Log *slog.Logger

	tuner  *readahead.Tuner // nil if ReadAhead is fixed
	link   *pace.Link
	caller readahead.Caller // see For
}

// For returns a copy of o for the requests of one caller. It shares what o knows about the server.
func (o *Options) For(caller readahead.Caller) *Options {
	own := *o
	own.caller = caller
	return &own
}

// OnPause returns a copy of o that also tells paused of its pauses.
func (o *Options) OnPause(paused PauseFunc) *Options {
	own := *o
	own.Paused = paused.And(o.Paused)
	return &own
}

// SetDefaults replaces zero values by the defaults.
func (o *Options) SetDefaults() {
	if o.ReadAhead <= 0 {
		o.ReadAhead = 4
		o.tuner = readahead.NewTuner(readahead.Limits{Least: o.ReadAhead, Most: 32, Total: 32, Far: readahead.FarStreams})
	}
	if o.RangeBytes <= 0 {
		o.RangeBytes = 4 << 20
	}
	if o.Retry.Tries == 0 {
		o.Retry = retry.Default()
	}
	if o.Stall <= 0 {
		o.Stall = 30 * time.Second
	}
	if o.link == nil {
		o.link = new(pace.Link)
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
}

func (o *Options) countRead(n int) {
	if o.CountRead != nil {
		o.CountRead(n)
	}
}

// ErrStalled means that the server sent no byte for Options.Stall.
var ErrStalled = pace.ErrStalled

// Errors classifies and explains the errors of a source's server.
type Errors interface {
	// IsTemporary reports whether the request may succeed if it is repeated. retryAfter is the
	// server's Retry-After header.
	IsTemporary(err error) (retryAfter string, ok bool)
	// Explain returns the error for the user. `tries` is the number of requests that were sent. about
	// is the file or folder that was requested.
	Explain(about string, tries int, err error) error
}

// Try sends requests about a file or folder, and passes a long answer to watch.Answer.
type Try func(ctx context.Context, watch *pace.Watch) error

// Repeat calls try until it succeeds, fails for good, or the tries are used up. If the server sends
// nothing for o.Stall, the context of try is cancelled, and it counts as failed with ErrStalled.
// The error is the result of errs.Explain, or ctx.Err().
func (o *Options) Repeat(ctx context.Context, about string, errs Errors, try Try) error {
	f := func(ctx context.Context, watch *pace.Watch, _ func()) error { return try(ctx, watch) }
	return o.repeatWatched(ctx, about, errs, new(pace.Transfer), f)
}

// repeatWatched is Repeat for the requests of a transfer. f calls alive whenever bytes arrive.
func (o *Options) repeatWatched(ctx context.Context, about string, errs Errors, transfer *pace.Transfer,
	f func(ctx context.Context, watch *pace.Watch, alive func()) error,
) error {
	return o.repeat(ctx, about, errs, func() error {
		ctx, watch := o.watch(ctx, transfer)
		defer watch.Stop()
		watch.Wait()
		asked := time.Now()
		answered := sync.OnceFunc(func() {
			if o.tuner != nil {
				o.tuner.Distance.Note(time.Since(asked))
			}
		})
		err := f(ctx, watch, func() {
			answered()
			watch.Wait()
		})
		if err == nil {
			answered()
		}
		return watch.Explain(err)
	})
}

// watch begins a request of a transfer.
func (o *Options) watch(ctx context.Context, transfer *pace.Transfer) (context.Context, *pace.Watch) {
	return pace.Start(ctx, cmp.Or(o.link, new(pace.Link)), transfer, o.Stall)
}

// longPause is the shortest pause that is logged. Without a message, the command would seem to hang.
const longPause = 10 * time.Second

// repeat is the loop of Repeat. The end of a slow connection costs no try.
func (o *Options) repeat(ctx context.Context, about string, errs Errors, try func() error) error {
	policy := o.Retry
	policy.Max = math.MaxInt64 // the pauses are limited below
	tries, start := 0, time.Now()
	for attempt := range policy.Attempts(ctx) {
		tries++
		err := try()
		for ; errors.Is(err, pace.ErrSlow) && ctx.Err() == nil; err = try() {
			o.Log.Info("the source sends slowly: trying a new connection", "about", about)
		}
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			break
		}
		after, ok := errs.IsTemporary(err)
		if !ok || attempt.Last() {
			return errs.Explain(about, tries, err)
		}
		refusedAgain := tries > 1 && !retry.Transient(err)
		if refusedAgain && o.caller.Throttled != nil {
			o.caller.Throttled()
		}
		attempt.SetPause(o.pause(tries-1, after))
		seconds := func() int { return int(attempt.Pause().Seconds()) }
		if limit, ok := errors.AsType[rateLimit](err); ok && limit.Window() > 0 {
			attempt.SetPause(o.pauseInWindow(tries-1, after, limit.Window(), time.Since(start)))
			if attempt.Pause() >= longPause {
				o.Log.Warn("the source limits the rate of requests: waiting", "seconds", seconds())
			}
		} else if attempt.Pause() >= longPause {
			o.Log.Warn("a request to the source has failed: waiting", "seconds", seconds())
		}
		pause := Pause{Err: errs.Explain(about, tries, err), Tries: tries, Until: time.Now().Add(attempt.Pause())}
		o.Log.Debug("a request to the source is repeated", "about", about, "try", tries, "error", pause.Err)
		o.Paused.note(pause)
	}
	return ctx.Err()
}

// rateLimit is the error of a server that counts requests in fixed windows of time.
type rateLimit interface {
	error
	// Window returns the length of a window, or 0 if the error has another cause.
	Window() time.Duration
}

// pauseInWindow is like pause, but waits for the next window whatever Retry.Max says. If the server
// does not say when that begins, the last try comes a whole window after the first.
func (o *Options) pauseInWindow(try int, retryAfter string, window, waited time.Duration) time.Duration {
	asked, ok := retry.After(retryAfter, time.Now())
	if !ok && try+2 == o.Retry.Tries {
		asked = max(window-waited, 0)
	}
	return min(asked, max(window, o.Retry.Max)) + o.Retry.Pause(try) // servers round their seconds
}

// pause returns how long to wait after a failed try. The first try has the number 0.
func (o *Options) pause(try int, retryAfter string) time.Duration {
	if asked, ok := retry.After(retryAfter, time.Now()); ok {
		return min(asked, o.Retry.Max)
	}
	return o.Retry.Pause(try)
}

// watched calls alive whenever bytes arrive.
type watched struct {
	io.Reader
	alive func()
}

// Read implements io.Reader.
func (w *watched) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if n > 0 {
		w.alive()
	}
	return n, err
}

// Transport returns an http.Transport that suits many requests to one host. It takes the proxy that the environment
// names, and refuses the clouds' metadata services.
func Transport() *http.Transport {
	t := egress.NewTransport()
	t.DialContext = (&net.Dialer{Timeout: 30 * time.Second, Control: egress.RefuseMetadata}).DialContext
	t.MaxIdleConnsPerHost = 64 // with the default of 2, most ranges would need a new connection
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(true) // with HTTP/2, all ranges would share one connection
	// The clone would still offer HTTP/2 in the TLS handshake, and a server that accepts it understands no request.
	t.TLSClientConfig, t.TLSNextProto = &tls.Config{NextProtos: []string{"http/1.1"}}, nil
	return t
}

// ConnectionAdvice says what to do about a request that got no answer. check lists what the user should look at,
// unless the cause is the proxy or a clock.
func ConnectionAdvice(err error, check string) string {
	if proxy, ok := errors.AsType[*egress.ProxyError](err); ok {
		return proxy.Error()
	}
	return cmp.Or(certs.ClockAdvice(err), fmt.Sprintf("no answer: check %s: %v", check, err))
}

// Excerpt returns a server's text as one printable line of at most 200 characters, for an error.
func Excerpt(text string) string {
	text = words.OneLine(text)
	if runes := []rune(text); len(runes) > 200 {
		text = string(runes[:200]) + "..."
	}
	return text
}
