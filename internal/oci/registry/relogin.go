package registry

import (
	"bytes"
	"io"
	"net/http"
	"sync/atomic"

	"oras.land/oras-go/v2/registry/remote/auth"
)

// loginClient sends requests with the repository's login, and replaces a login that has expired.
//
// oras-go does that only after status 401. Amazon ECR answers 403 instead, and ECR Public 400 with
// the code DENIED (flipt-io/flipt#3043, oras-project/oras-go#1227).
type loginClient struct {
	current atomic.Pointer[auth.Client]
}

func newLoginClient(client *auth.Client) *loginClient {
	c := new(loginClient)
	c.current.Store(client)
	return c
}

// Do implements oras-go's remote.Client.
func (c *loginClient) Do(req *http.Request) (*http.Response, error) {
	client := c.current.Load()
	_, noLogin := client.Cache.GetScheme(req.Context(), req.URL.Host)
	resp, err := client.Do(req.Clone(req.Context()))
	if err != nil || noLogin != nil || !mayHaveExpired(req, resp) {
		return resp, err
	}
	fresh := *client
	fresh.Cache = auth.NewCache()
	c.current.CompareAndSwap(client, &fresh)
	again, ok := rewind(req)
	if !ok {
		return resp, nil
	}
	resp.Body.Close()
	again.Header.Del("Authorization")
	return c.current.Load().Do(again)
}

// mayHaveExpired reports whether a new login may change an answer, and oras-go has not tried one.
func mayHaveExpired(req *http.Request, resp *http.Response) bool {
	// Requests with a body borrow the login of an earlier request. Any other login in the header is
	// not the repository's own, and must not be replaced by it.
	borrowed := req.Header.Get("Authorization") != ""
	if borrowed && req.Method != http.MethodPut && req.Method != http.MethodPatch {
		return false
	}
	if req.Method == http.MethodHead && wasRedirected(resp) { // the registry has accepted the login
		return false
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized:
		return borrowed
	case http.StatusForbidden:
		return true
	case http.StatusBadRequest:
		raw, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // the status is enough
		resp.Body.Close()
		resp.Body = io.NopCloser(bytes.NewReader(raw))
		return req.Method == http.MethodHead || Classify(parseError(resp, raw)) == Denied
	}
	return false
}

// rewind returns a request that can be sent once more. ok is false if its body is a stream.
func rewind(req *http.Request) (again *http.Request, ok bool) {
	again = req.Clone(req.Context())
	if req.Body == nil || req.Body == http.NoBody {
		return again, true
	}
	if req.GetBody == nil {
		return nil, false
	}
	var err error
	again.Body, err = req.GetBody()
	return again, err == nil
}
