// Package nodefiles reads the files of a draft from the nodes that have all of it. The packing calls it, so that
// the source sends a model only once.
//
// The tracker names the nodes. A file continues at its offset if a node breaks off or stalls. Nothing is
// verified here: the packing checks each sha256.
package nodefiles

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// defaultPatience outlasts the restart of a peer or of the tracker.
	defaultPatience = time.Minute
	// defaultStall is how long a node may send nothing. One that yields to its Pods pauses for less than a second.
	defaultStall = 20 * time.Second
	// dialTime limits connecting, and the TLS handshake. Nodes allow as long for the handshake.
	dialTime = 5 * time.Second
	// nodesPerRound limits what one round costs if a firewall hides hundreds of holders.
	nodesPerRound = 3
	// After a failure, a draft fails at once for skipFor. Until forgetAfter, it then gets only one round for
	// each file. Otherwise each of 1,000 files would wait for a minute.
	skipFor, forgetAfter = 30 * time.Second, 10 * time.Minute
)

var (
	errNoHolder = errors.New("no node has the whole draft")
	errRefused  = errors.New("the node refuses the controller")
)

// Reader reads the files of drafts. Several goroutines may use it. It must not be copied after its first use.
type Reader struct {
	Tracker *client.Client
	// TLS is the controller's side of mutual TLS with nodes. nil means plain HTTP.
	TLS *tls.Config

	patience, stall time.Duration // 0 means the default

	once      sync.Once
	transport *http.Transport
	link      pace.Link
	drafts    failures // by reference
	nodes     failures // by address
}

// Open returns a file of a draft from offset to its end. size is the file's size, and offset may equal it.
// Open and Read fail if no node sends a byte for about a minute, or sooner if the draft has just failed.
// ctx applies until Close, which must not be called during a Read.
func (r *Reader) Open(ctx context.Context, reference, path string, offset, size int64) (io.ReadCloser, error) {
	if offset < 0 || offset > size {
		return nil, fmt.Errorf("read %s from a node: offset %d is outside of its %d bytes", path, offset, size)
	}
	r.once.Do(func() {
		r.transport = &http.Transport{
			DialContext: (&net.Dialer{Timeout: dialTime}).DialContext, DisableCompression: true,
			TLSClientConfig: r.TLS, TLSHandshakeTimeout: dialTime,
			MaxIdleConnsPerHost: 16, IdleConnTimeout: 30 * time.Second, // nodes close them after a minute
		}
	})
	f := &file{reference: reference, path: path, offset: offset, size: size, nodes: &r.nodes}
	f.connect = func() error { return r.connect(ctx, f) }
	if offset < size {
		if err := f.connect(); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// connect gives f a body, or says why the caller has to read the source.
func (r *Reader) connect(ctx context.Context, f *file) error {
	giveUp := time.Now().Add(cmp.Or(r.patience, defaultPatience))
	switch ago := time.Since(r.drafts.last(f.reference)); {
	case ago < skipFor:
		return fmt.Errorf("read %s from a node: none has answered %s ago", f.path, ago.Round(time.Second))
	case ago < forgetAfter:
		giveUp = time.Now()
	}
	pauses := retry.Policy{Tries: retry.Forever, Base: 100 * time.Millisecond, Max: 2 * time.Second}
	for range pauses.Attempts(ctx) {
		err := r.askHolders(ctx, f)
		if err == nil {
			r.drafts.forget(f.reference)
			return nil
		}
		isFinal := errors.Is(err, errRefused) || client.IsNotFound(err) // a tracker of 0.6.0
		if ctx.Err() == nil && (isFinal || !time.Now().Before(giveUp)) {
			r.drafts.note(f.reference)
			return fmt.Errorf("read %s from a node: %w", f.path, err)
		}
	}
	return ctx.Err()
}

// askHolders is one round of connect. The error is errRefused only if all nodes that it has asked refuse.
func (r *Reader) askHolders(ctx context.Context, f *file) error {
	addrs, err := r.Tracker.DraftHolders(ctx, f.reference)
	if err != nil {
		return err
	}
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	// The tracker lists a lost node for 30 more seconds, so those that have failed come last.
	slices.SortStableFunc(addrs, func(a, b string) int { return r.nodes.last(a).Compare(r.nodes.last(b)) })
	var refusal, other error
	for _, addr := range addrs[:min(len(addrs), nodesPerRound)] {
		err := r.request(ctx, addr, f)
		if err == nil || ctx.Err() != nil {
			return err
		}
		r.nodes.note(addr)
		if err = fmt.Errorf("%s: %w", addr, err); errors.Is(err, errRefused) {
			refusal = err
		} else {
			other = err
		}
	}
	return cmp.Or(other, refusal, errNoHolder)
}

// request asks one node for the rest of f. It waits for the first byte, so each success is progress.
func (r *Reader) request(ctx context.Context, addr string, f *file) error {
	target := url.URL{
		Scheme: "https", Host: addr, Path: wire.DraftsPath + "/" + wire.ImageID(f.reference) + "/file",
		RawQuery: url.Values{"path": {f.path}}.Encode(),
	}
	if r.TLS == nil {
		target.Scheme = "http"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Range", fmt.Sprintf("bytes=%d-", f.offset))
	ctx, watch := pace.Start(ctx, &r.link, nil, cmp.Or(r.stall, defaultStall))
	watch.Wait()
	resp, err := r.transport.RoundTrip(req.WithContext(ctx)) //nolint:bodyclose // f closes it
	if err != nil {
		watch.Stop()
		if certs.ReceivedAlert(err) == "bad certificate" { // a peer of 0.6.0
			return fmt.Errorf("%w: %w", errRefused, err)
		}
		return watch.Explain(err)
	}
	body := watch.Answer(resp, r.transport)
	rest := bufio.NewReader(body)
	switch {
	case resp.StatusCode == http.StatusForbidden:
		err = errRefused
	case resp.StatusCode != http.StatusPartialContent || resp.ContentLength != f.size-f.offset:
		err = fmt.Errorf("it answers %s with %d bytes, want %d", resp.Status, resp.ContentLength, f.size-f.offset)
	default:
		_, err = rest.Peek(1)
	}
	if err != nil {
		_ = body.Close()
		return err
	}
	f.addr, f.rest, f.body = addr, rest, body
	return nil
}

// file is an open file of a draft.
type file struct {
	reference, path string
	offset, size    int64
	connect         func() error
	nodes           *failures
	err             error // ends all reads

	// The present answer. body is nil between two answers.
	addr string
	rest io.Reader
	body io.Closer
}

// Read implements io.Reader.
func (f *file) Read(p []byte) (int, error) {
	for f.err == nil && f.offset < f.size {
		if f.body == nil {
			f.err = f.connect()
			continue
		}
		n, err := f.rest.Read(p)
		f.offset += int64(n)
		if err != nil && f.offset < f.size {
			f.nodes.note(f.addr)
			f.hangUp()
		}
		if n > 0 || err == nil {
			return n, nil
		}
	}
	return 0, cmp.Or(f.err, io.EOF)
}

// Close implements io.Closer.
func (f *file) Close() error {
	f.hangUp()
	f.err = net.ErrClosed
	return nil
}

func (f *file) hangUp() {
	if f.body != nil {
		_ = f.body.Close() // nothing was written
		f.body = nil
	}
}

// failures remembers for forgetAfter when something has last failed. The zero value is usable.
type failures struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (f *failures) note(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.at == nil {
		f.at = map[string]time.Time{}
	}
	f.at[key] = time.Now()
}

func (f *failures) forget(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.at, key)
}

// last returns the zero time if no failure is known.
func (f *failures) last(key string) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.at, func(_ string, at time.Time) bool { return time.Since(at) >= forgetAfter })
	return f.at[key]
}
