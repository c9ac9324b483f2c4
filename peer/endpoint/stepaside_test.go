package endpoint

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// A moment is a step of a request.
type moment string

const (
	opening     moment = "while it opens"
	beforeLayer moment = "before the first byte"
	withinLayer moment = "within the layer"
	closing     moment = "while it closes"

	halfBlob = 64 << 10
)

// troubledNode has every blob and manifest. It calls trouble at one moment of each request.
type troubledNode struct {
	at       moment
	trouble  func(context.Context) error
	advances bool
}

func (n *troubledNode) reach(ctx context.Context, at moment) error {
	if n.at != at {
		return nil
	}
	return n.trouble(ctx)
}

func (n *troubledNode) ClientManifest(ctx context.Context, _, _, _, _ string) (pullapi.Manifest, bool, error) {
	return pullapi.Manifest{Content: []byte("{}")}, true, n.reach(ctx, opening)
}

func (n *troubledNode) OpenBlob(ctx context.Context, _, _ string, _ digest.Digest, _ string) (pullapi.Blob, string, error) {
	return n, "network", n.reach(ctx, opening)
}

func (n *troubledNode) Size() int64                             { return 2 * halfBlob }
func (n *troubledNode) Wait(ctx context.Context, _ int64) error { return n.reach(ctx, beforeLayer) }
func (n *troubledNode) Advanced(context.Context, int64) bool    { return n.advances }
func (n *troubledNode) Close()                                  { _ = n.reach(context.Background(), closing) }

func (n *troubledNode) CopyRange(ctx context.Context, w io.Writer, _, _ int64) error {
	if _, err := w.Write(make([]byte, halfBlob)); err != nil {
		return err
	}
	if err := n.reach(ctx, withinLayer); err != nil {
		return err
	}
	for _, size := range []int{halfBlob - 1, 1} { // the last byte stays in a buffer until the request ends
		if _, err := w.Write(make([]byte, size)); err != nil {
			return err
		}
	}
	return nil
}

func silent(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// hung ignores the context, as a read from a disk does.
func hung(t *testing.T) func(context.Context) error {
	return func(context.Context) error { return silent(t.Context()) }
}

// until waits for a time, and then returns err.
func until(end time.Time, err error) func(context.Context) error {
	return func(ctx context.Context) error { return errors.Join(retry.Sleep(ctx, time.Until(end)), err) }
}

// pipes is a listener without sockets, which would stop the clock of synctest.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error { close(p); return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

// puller has the timeout of containerd.
type puller struct {
	t *testing.T
	*http.Client
	// pause is how long it waits before it reads a body.
	pause time.Duration
}

func newPuller(t *testing.T, n Node) *puller {
	e, err := New(Config{Node: n})
	if err != nil {
		t.Fatal(err)
	}
	listener, server := make(pipes), &http.Server{Handler: e, ConnContext: tlsbatch.ConnContext}
	go server.Serve(tlsbatch.NewListener(listener))
	t.Cleanup(func() { server.Close() })
	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		listener <- far
		return near, nil
	}
	return &puller{t: t, Client: &http.Client{Transport: &http.Transport{
		DialContext: dial, ResponseHeaderTimeout: 30 * time.Second, DisableKeepAlives: true,
	}}}
}

// An outcome is what containerd sees.
type outcome string

const (
	whole   outcome = "all bytes"
	refused outcome = "status 503"
	closed  outcome = "no answer"
	cutOff  outcome = "a part" // containerd asks again only after io.ErrUnexpectedEOF
)

func (p *puller) get(path string) outcome {
	resp, err := p.Get("http://node/v2/app/" + path)
	if errors.Is(err, io.EOF) {
		return closed
	} else if err != nil {
		return outcome(err.Error())
	}
	defer resp.Body.Close()
	time.Sleep(p.pause)
	body, err := io.ReadAll(resp.Body)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return cutOff
	case err == nil && resp.StatusCode == http.StatusOK:
		return whole
	case resp.StatusCode == http.StatusServiceUnavailable && bytes.Contains(body, []byte("UNAVAILABLE")):
		return refused
	}
	return outcome(resp.Status)
}

// expect checks the outcome of a request, and its virtual time.
func (p *puller) expect(path string, want outcome, after time.Duration) {
	p.t.Helper()
	began := time.Now()
	got := p.get(path)
	if took := time.Since(began); got != want || (took-after).Abs() > time.Second/2 {
		p.t.Errorf("%s: %s after %v, want %s after %v", path, got, took, want, after)
	}
}

func blobOf(registry, name string) string {
	return "blobs/" + digest.FromString(name).String() + "?ns=" + registry
}

// TestStuckBlob: containerd stops waiting at every moment, and its next request goes to the registry at once.
func TestStuckBlob(t *testing.T) {
	for _, c := range []struct {
		at     moment
		isHung bool
		want   outcome
	}{
		{opening, false, refused},
		{beforeLayer, false, refused},
		{withinLayer, false, cutOff},
		{opening, true, closed},
		{beforeLayer, true, closed},
		{withinLayer, true, cutOff},
		{closing, true, cutOff},
	} {
		t.Run(string(c.at)+", "+string(c.want), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, after := &troubledNode{at: c.at, trouble: silent}, patience
				if c.isHung {
					n.trouble, after = hung(t), patience+answerTime
				}
				p := newPuller(t, n)
				p.expect(blobOf("a", "layer"), c.want, after)
				p.expect(blobOf("a", "layer"), refused, 0)
			})
		})
	}
}

// TestFailedBlobIsRefused: containerd fails the pull if the same host breaks off four times.
func TestFailedBlobIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &troubledNode{at: withinLayer, trouble: until(time.Now(), errors.New("the disk is gone"))}
		p := newPuller(t, n)
		p.expect(blobOf("a", "layer"), cutOff, 0)
		n.at = ""
		p.expect(blobOf("a", "layer"), refused, 0)
		p.expect(blobOf("b", "layer"), whole, 0)
		time.Sleep(refusalTime)
		p.expect(blobOf("a", "layer"), whole, 0)
	})
}

// TestOneLongWait: a pull waits long only once, not for each manifest and layer.
func TestOneLongWait(t *testing.T) {
	for name, firstWait := range map[string]time.Duration{"silence": patience, "a late error": 15 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &troubledNode{at: opening, trouble: silent}
				if firstWait < patience {
					n.trouble = until(time.Now().Add(firstWait), context.DeadlineExceeded)
				}
				p := newPuller(t, n)
				p.expect("manifests/v1?ns=a", refused, firstWait)
				doubtEnds := time.Now().Add(doubtTime)
				n.trouble = silent
				p.expect("manifests/v1?ns=a", refused, shortPatience)
				p.expect(blobOf("a", "1"), refused, shortPatience)
				p.expect(blobOf("other", "1"), refused, patience)
				n.at = ""
				p.expect(blobOf("a", "on the disk"), whole, 0)

				time.Sleep(time.Until(doubtEnds)) // the short waits have not moved it
				n.at, n.trouble = opening, until(time.Now().Add(10*time.Second), nil)
				p.expect(blobOf("a", "2"), whole, 10*time.Second)
			})
		})
	}
}

// TestSlowIsNotStuck: neither a slow link nor a slow containerd is a failure.
func TestSlowIsNotStuck(t *testing.T) {
	const slow = 3 * time.Minute
	for _, at := range []moment{beforeLayer, withinLayer} {
		synctest.Test(t, func(t *testing.T) {
			n := &troubledNode{at: at, trouble: until(time.Now().Add(slow), nil), advances: true}
			p := newPuller(t, n)
			p.expect(blobOf("a", "slow link"), whole, slow)
			n.trouble = silent
			p.expect(blobOf("a", "progress without bytes"), cutOff, longestSilence)
		})
	}
	synctest.Test(t, func(t *testing.T) {
		p := newPuller(t, &troubledNode{})
		p.pause = time.Hour
		p.expect(blobOf("a", "slow containerd"), whole, time.Hour)
	})
}
