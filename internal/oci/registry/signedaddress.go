package registry

import (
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

// SignedAddresses remembers where a registry has redirected the reads of one transfer of one blob.
// With it, OpenRangeWith goes straight to that storage. No other request does that, so whoever
// checks a permission always asks the registry. The zero value is ready.
type SignedAddresses struct {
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

// requestRange sends a request for the bytes of a blob from off on. known may be nil.
func (r *Repository) requestRange(
	req *http.Request, desc ocispec.Descriptor, off int64, known *SignedAddresses,
) (*http.Response, error) {
	if known == nil || r.IsMirror() {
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

func (s *SignedAddresses) find(repo *Repository, req *http.Request) *signedAddress {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.last
	if a == nil || s.singleUse || a.repo != repo || a.blob != req.URL.String() || time.Since(a.asked) >= addressLife {
		return nil
	}
	return a
}

func (s *SignedAddresses) keep(a *signedAddress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = a
}

func (s *SignedAddresses) noteAccepted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = true
}

func (s *SignedAddresses) forget(a *signedAddress, refused bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if refused && !s.accepted {
		s.singleUse = true
	}
	if s.last == a {
		s.last = nil
	}
}
