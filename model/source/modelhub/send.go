package modelhub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"

	"github.com/shoal-project/shoal/internal/transfer/pace"
	"github.com/shoal-project/shoal/model/source/remote"
)

// Limits on a hub's answers. Sizes are in bytes.
const (
	maxRedirects = 5
	maxList      = 16 << 20 // 3000 files with paths of at most 4 KiB
	maxRefusal   = 64 << 10
)

// reply describes an answer whose body was read.
type reply struct {
	header http.Header
	from   *url.URL // after redirects
}

// getJSON requests path and passes the body of the answer to decode.
// path is relative to the hub's endpoint and may contain a query. A *refusal that decode
// returns is treated like one that the hub sent as an HTTP status.
func (s *Source) getJSON(ctx context.Context, path string, decode func([]byte) error) (reply, error) {
	at, err := url.Parse(s.cfg.Endpoint + path)
	if err != nil {
		return reply{}, err
	}
	var got reply
	err = s.cfg.Repeat(ctx, "", hubErrors{s}, func(ctx context.Context, _ func()) error {
		answer, from, err := s.sendRequest(ctx, at, "", nil)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		got = reply{answer.Header, from}
		raw, err := io.ReadAll(http.MaxBytesReader(nil, pace.Answer(ctx, answer, s.client), maxList))
		switch {
		case err != nil:
			return err
		case len(raw) == 0:
			return io.ErrUnexpectedEOF
		}
		err = decode(raw)
		if refused, ok := errors.AsType[*refusal](err); ok {
			s.noteSender(refused, from)
		} else if err != nil {
			return fmt.Errorf("the answer is not %s's: check the endpoint, and any proxy on the way: %w", s.hub.name, err)
		}
		return err
	})
	return got, err
}

// isHub reports whether `at` is an address of the hub itself. No other server may see the token.
func (s *Source) isHub(at *url.URL) bool { return at.Scheme == s.root.Scheme && at.Host == s.root.Host }

// listPath matches the paths at which the hubs describe a model.
var listPath = regexp.MustCompile(`/api/(v1/)?models/`)

// noteSender adds to r which server has sent it. A mirror may redirect any request to the original hub.
func (s *Source) noteSender(r *refusal, from *url.URL) {
	if !s.isHub(from) {
		r.redirectedTo = remote.OneLine(from.Scheme + "://" + from.Host)
		r.byStorage = isStorage(from) && !listPath.MatchString(from.Path)
	}
}

// sendRequest requests a URL and follows redirects. It returns the answer and the URL that it came
// from. span is the value of the Range header, or "". If the status is not a success, the error is a
// *refusal. If stop is not nil and accepts the target of a redirect, only that URL is returned.
func (s *Source) sendRequest(ctx context.Context, at *url.URL, span string, stop func(*url.URL) bool) (*http.Response, *url.URL, error) {
	for range maxRedirects {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
		if err != nil {
			return nil, nil, err
		}
		req.Header.Set("User-Agent", "shoal")
		req.Header.Set("Accept-Encoding", "identity") // a compressed answer would have another length than the file
		if span != "" {
			req.Header.Set("Range", span)
		}
		if s.cfg.Token != "" && s.isHub(at) {
			s.hub.authorize(req.Header, s.cfg.Token)
		}
		if s.hub.prepare != nil && s.isHub(at) {
			s.hub.prepare(req.Header)
		}
		answer, err := s.client.Do(req)
		if err != nil {
			return nil, nil, err
		}
		if answer.StatusCode < 300 {
			return answer, at, nil
		}
		raw, err := io.ReadAll(io.LimitReader(answer.Body, maxRefusal))
		answer.Body.Close()
		to := answer.Header.Get("Location")
		if answer.StatusCode >= 400 || to == "" {
			if err != nil && ctx.Err() != nil {
				return nil, nil, err
			}
			refused := newRefusal(answer, at.Host, raw)
			s.noteSender(refused, at)
			if refused.status == http.StatusTooManyRequests && !refused.busy {
				refused.window = s.hub.window
			}
			return nil, nil, refused
		}
		if at, err = at.Parse(to); err != nil {
			return nil, nil, errors.New("the hub redirects to an invalid address: choose another endpoint")
		}
		if stop != nil && stop(at) {
			return nil, at, nil
		}
	}
	return nil, nil, errors.New("the hub redirects more than 5 times: choose another endpoint")
}
