package pace

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

// Pool holds idle connections. *http.Transport and *http.Client implement it.
type Pool interface{ CloseIdleConnections() }

// Watch applies the rule to one request. Its clock runs only while the request waits for the other side, so a slow disk
// or a rate limit on this side does not count.
type Watch struct {
	link     *Link
	transfer *Transfer
	silence  time.Duration
	cancel   context.CancelCauseFunc

	mu      sync.Mutex
	timer   *time.Timer // of the silence; nil until the first wait
	since   time.Time   // when the current wait began
	began   time.Time   // when the current sample began
	sample  sample
	window  time.Duration
	at      position
	stopped bool
	err     error // ErrStalled or ErrSlow, once the request was given up

	pool        Pool // may be nil
	conn        net.Conn
	multiplexed bool // conn carries other requests, too
}

// Start returns the context for a request, and the Watch that cancels it. silence is how long the other side may move no
// byte. If transfer is nil, nothing else ends the request. Otherwise the caller handles ErrSlow.
// The caller has to call Stop.
func Start(ctx context.Context, link *Link, transfer *Transfer, silence time.Duration) (context.Context, *Watch) {
	w := &Watch{link: link, transfer: transfer, silence: silence, began: time.Now()}
	ctx, w.cancel = context.WithCancelCause(ctx)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.conn, w.multiplexed = got.Conn, false
	}})
	return ctx, w
}

// Wait starts the clock, or starts it again. The bodies of Answer and Upload call it themselves. It is exported for the
// time before them: the whole header of an answer has to arrive within the silence.
func (w *Watch) Wait() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Now()
	switch {
	case w.stopped:
	case w.timer == nil:
		w.timer = time.AfterFunc(w.silence, func() { w.giveUp(ErrStalled) })
	default:
		w.timer.Reset(w.silence)
	}
}

// Pause stops the clock.
func (w *Watch) Pause() { w.moved(0) }

// moved stops the clock after n bytes have moved, and judges the connection at the end of a window.
func (w *Watch) moved(n int) {
	if w.addBytes(int64(n)) {
		w.giveUp(ErrSlow)
	}
}

func (w *Watch) addBytes(n int64) (replace bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
	}
	if n == 0 || w.transfer == nil || w.stopped {
		return false
	}
	// One pause never fills a window. A mirror that has waited for its upstream sends at full speed afterwards.
	w.sample.waited += min(time.Since(w.since), (w.window+1)/2)
	w.sample.bytes += n
	w.at.done, w.at.left = w.at.done+n, w.at.left-n
	return w.sample.waited >= w.window && w.endSample()
}

// endSample reports whether the connection has to be replaced, and begins the next sample. The caller holds w.mu.
func (w *Watch) endSample() (replace bool) {
	w.sample.elapsed = time.Since(w.began)
	replace = w.transfer.addSample(w.link, w.sample, w.at, w.silence/windowsPerSilence)
	w.sample, w.began = sample{}, time.Now()
	w.setWindow()
	return replace
}

func (w *Watch) setWindow() {
	w.window = w.transfer.window(w.link, w.silence/windowsPerSilence, w.at.resumes)
}

// beginBody records where a body begins. length is negative if it is unknown.
func (w *Watch) beginBody(offset, length int64, resumes bool) {
	w.at = position{done: offset, left: length, resumes: resumes}
	if w.transfer == nil {
		return
	}
	if !resumes && w.transfer.Size > 0 {
		w.at.left = w.transfer.Size - offset
	}
	w.setWindow()
}

// giveUp cancels the request, and makes sure that the next one gets a new connection.
func (w *Watch) giveUp(cause error) {
	w.mu.Lock()
	if w.stopped {
		w.mu.Unlock()
		return
	}
	w.stopped, w.err = true, cause
	pool, conn, multiplexed := w.pool, w.conn, w.multiplexed
	w.mu.Unlock()
	if pool != nil {
		pool.CloseIdleConnections() // they are as old as this one, and may take the same path
	}
	if multiplexed && conn != nil {
		conn.Close() // HTTP/2 would only reset the stream, and send the next request on the same connection
	}
	w.cancel(cause)
}

// Explain returns ErrStalled or ErrSlow if the Watch has caused err. Otherwise it returns err, which may be nil.
func (w *Watch) Explain(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil && w.err != nil {
		return w.err
	}
	return err
}

// Stop ends the Watch and its context. It may be called more than once.
func (w *Watch) Stop() {
	defer w.cancel(nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
	}
	if !w.stopped && w.sample.bytes >= minSample {
		w.at.left = 0
		w.endSample()
	}
	w.stopped = true
}

// Answer returns the watched body of the request's answer. pool has the request's connection.
// Closing the body stops the Watch.
func (w *Watch) Answer(resp *http.Response, pool Pool) io.ReadCloser {
	w.Pause()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pool, w.multiplexed = pool, resp.ProtoMajor > 1
	resumes := resp.Header.Get("Content-Range") != "" // proxies pass Accept-Ranges on, and still drop Range
	w.beginBody(0, resp.ContentLength, resumes)
	return &answerBody{ReadCloser: resp.Body, watch: w, chunked: len(resp.TransferEncoding) > 0}
}

// maxChunkedRead is as long as a TLS record. Within a chunk, net/http returns only when the buffer is full, so a longer
// read would make a slow link look silent.
const maxChunkedRead = 16 << 10

type answerBody struct {
	io.ReadCloser
	watch   *Watch
	chunked bool
}

// Read implements io.Reader.
func (b *answerBody) Read(p []byte) (int, error) {
	if b.chunked {
		p = p[:min(len(p), maxChunkedRead)]
	}
	b.watch.Wait()
	n, err := b.ReadCloser.Read(p)
	if err == nil {
		b.watch.moved(n)
		return n, nil
	}
	b.watch.Pause() // the last bytes are no reason for a replacement
	if errors.Is(err, io.EOF) {
		return n, err
	}
	return n, b.watch.Explain(err)
}

// Close implements io.Closer.
func (b *answerBody) Close() error {
	defer b.watch.Stop()
	return b.ReadCloser.Close()
}

// Upload returns a watched body for a request that sends the transfer's content from offset on. A replacement may have
// to begin at the first byte, because many registries drop an upload after a broken request.
func (w *Watch) Upload(body io.ReadCloser, offset int64, pool Pool) io.ReadCloser {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pool = pool
	w.beginBody(offset, -1, false)
	return &uploadBody{ReadCloser: body, watch: w}
}

// uploadBody waits for the other side between two reads.
type uploadBody struct {
	io.ReadCloser
	watch *Watch
	last  int // the bytes of the last read, which have been sent when the next one begins
}

// Read implements io.Reader.
func (b *uploadBody) Read(p []byte) (n int, err error) {
	b.watch.moved(b.last)
	if b.last, err = b.ReadCloser.Read(p); err == nil {
		b.watch.Wait()
	}
	return b.last, err
}
