package registry

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/stream"
)

// addressLife is how long a signed address is used. So a transfer goes on for at most that long
// after the registry has revoked its login.
const addressLife = time.Minute

// signedAddresses remembers where a registry has redirected the reads of one transfer.
type signedAddresses struct {
	mu   sync.Mutex
	last *signedAddress
	// singleUse is set if the storage has refused an address before it has ever accepted one again.
	// It may be valid for one request, or for one range.
	singleUse, accepted bool
}

type signedAddress struct {
	repo     *Repository // which stands for its login, too
	blob     string      // the URL at the registry
	storage  *url.URL
	redirect *http.Response
	agent    string
	asked    time.Time
}

type addressesKey struct{}

// ReuseAddresses returns a context for the transfer of one blob. With it, OpenRange goes straight
// to the storage to which the registry has redirected an earlier range. No other request does that,
// so whoever checks a permission always asks the registry.
func ReuseAddresses(ctx context.Context) context.Context {
	return context.WithValue(ctx, addressesKey{}, new(signedAddresses))
}

// requestRange sends a request for the bytes of a blob from off on.
func (r *Repository) requestRange(req *http.Request, desc ocispec.Descriptor, off int64) (*http.Response, error) {
	known, ok := req.Context().Value(addressesKey{}).(*signedAddresses)
	if !ok || r.IsMirror() {
		return r.do(req)
	}
	if address := known.find(r, req); address != nil {
		resp, err := r.base.RoundTrip(address.request(req))
		if err == nil && isRangeAt(resp, off, desc.Size) {
			known.noteAccepted()
			return resp, nil
		}
		if err == nil {
			resp.Body.Close()
		}
		known.forget(address, err == nil && !retry.TransientStatus(resp.StatusCode))
	}
	asked := time.Now()
	resp, err := r.do(req)
	if err != nil {
		return nil, err
	}
	if last := resp.Request; last.Response != nil && last.Header.Get("Authorization") == "" {
		known.keep(&signedAddress{r, req.URL.String(), last.URL, last.Response, last.UserAgent(), asked})
	}
	return resp, nil
}

func isRangeAt(resp *http.Response, off, size int64) bool {
	if resp.StatusCode >= http.StatusMultipleChoices {
		return false
	}
	skip, err := stream.CheckRange(resp, off, size)
	return err == nil && skip == 0
}

// request returns req as if the registry had redirected it. It has no login.
func (a *signedAddress) request(req *http.Request) *http.Request {
	direct := req.Clone(req.Context())
	direct.URL, direct.Host, direct.Response = a.storage, "", a.redirect
	direct.Header.Set("User-Agent", a.agent)
	return direct
}

func (s *signedAddresses) find(repo *Repository, req *http.Request) *signedAddress {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.last
	if a == nil || s.singleUse || a.repo != repo || a.blob != req.URL.String() || time.Since(a.asked) >= addressLife {
		return nil
	}
	return a
}

func (s *signedAddresses) keep(a *signedAddress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = a
}

func (s *signedAddresses) noteAccepted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = true
}

func (s *signedAddresses) forget(a *signedAddress, refused bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if refused && !s.accepted {
		s.singleUse = true
	}
	if s.last == a {
		s.last = nil
	}
}
