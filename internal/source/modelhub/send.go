package modelhub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/pace"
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
// path is relative to the hub's endpoint and may contain a query. It asks for revision. A *refusal
// that decode returns is treated like one that the hub sent as an HTTP status.
func (s *Source) getJSON(ctx context.Context, path, revision string, decode func([]byte) error) (reply, error) {
	at, err := url.Parse(s.cfg.Endpoint + path)
	if err != nil {
		return reply{}, err
	}
	var got reply
	errs := s.errorsOf(http.MethodGet, at)
	if revision != s.cfg.Revision {
		errs.commit = revision
	}
	err = s.cfg.Repeat(ctx, "", errs, func(ctx context.Context, watch *pace.Watch) error {
		answer, from, err := s.sendRequest(ctx, http.MethodGet, at, "", nil)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		got = reply{answer.Header, from}
		raw, err := io.ReadAll(http.MaxBytesReader(nil, watch.Answer(answer, s.client), maxList))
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

// locateAtHub returns the URL under which the hub has a file of the repository.
func (s *Source) locateAtHub(commit, path string) (*url.URL, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return url.Parse(s.cfg.Endpoint + s.hub.fileURL(cmp.Or(s.renamed, s.cfg.Model), commit, path))
}

// getFile requests a file, or a span of it, and passes the answer to read. It needs no List.
func (s *Source) getFile(
	ctx context.Context, options *remote.Options, commit, path, span string,
	read func(*pace.Watch, *http.Response) error,
) error {
	at, err := s.locateAtHub(commit, path)
	if err != nil {
		return err
	}
	return options.Repeat(ctx, path, s.errorsOf(http.MethodGet, at), func(ctx context.Context, watch *pace.Watch) error {
		answer, _, err := s.sendRequest(ctx, http.MethodGet, at, span, nil)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		return read(watch, answer)
	})
}

// isHub reports whether `at` is an address of the hub itself. No other server may see the token.
func (s *Source) isHub(at *url.URL) bool { return at.Scheme == s.root.Scheme && at.Host == s.root.Host }

// listPath matches the paths at which the hubs describe a model.
var listPath = regexp.MustCompile(`/api/(v1/)?models/`)

// noteSender adds to r which server has sent it. A mirror may redirect any request to the original hub.
func (s *Source) noteSender(r *refusal, from *url.URL) {
	if !s.isHub(from) {
		r.redirectedTo = remote.Excerpt(from.Scheme + "://" + from.Host)
		r.byStorage = isStorage(from) && !listPath.MatchString(from.Path)
	}
}

// sendRequest requests a URL and follows redirects. It returns the answer and the URL that it came
// from. span is the value of the Range header, or "". If the status is not a success, the error is a
// *refusal. If stop is not nil and accepts the header and the target of a redirect, only that URL is returned.
func (s *Source) sendRequest(
	ctx context.Context, method string, at *url.URL, span string, stop func(http.Header, *url.URL) bool,
) (*http.Response, *url.URL, error) {
	for range maxRedirects {
		req, err := http.NewRequestWithContext(ctx, method, at.String(), nil)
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
			return nil, nil, errors.New("the model hub redirects to an invalid address: choose another endpoint")
		}
		if stop != nil && stop(answer.Header, at) {
			return nil, at, nil
		}
	}
	return nil, nil, errors.New("the model hub redirects more than 5 times: choose another endpoint")
}
