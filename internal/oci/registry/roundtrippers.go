package registry

import (
	"fmt"
	"net/http"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
)

// checkRedirect limits the number of redirects in a row, as net/http does by default. oras-go replaces that default
// to remove the credentials, and has no limit.
func checkRedirect(_ *http.Request, via []*http.Request) error {
	if len(via) >= 10 {
		return fmt.Errorf("stopped after %d redirects: %w", len(via), errWrongContent)
	}
	return nil
}

// httpsTransport refuses requests by plain HTTP.
type httpsTransport struct{ base http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t httpsTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme == "https" {
		return t.base.RoundTrip(req)
	}
	if req.Body != nil {
		req.Body.Close()
	}
	return nil, fmt.Errorf("the registry leads to %s://%s, and only HTTPS is followed: %w", req.URL.Scheme, req.URL.Host, errWrongContent)
}

// mirrorTransport tells a mirror which registry is meant, and for which Pod the request is.
type mirrorTransport struct {
	base      http.RoundTripper
	namespace string
	pod       *auth.Credential // see Config.OnBehalf
}

// RoundTrip implements http.RoundTripper.
func (t *mirrorTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	q := req.URL.Query()
	q.Set("ns", t.namespace)
	req.URL.RawQuery = q.Encode()
	if t.pod != nil {
		req.Header.Set(pullapi.ClientHeader, pullapi.ClientLogin)
		if *t.pod != auth.EmptyCredential {
			req.SetBasicAuth(t.pod.Username, t.pod.Password)
		}
	}
	return t.base.RoundTrip(req)
}
