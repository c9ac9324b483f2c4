package bucket

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// This file has what the clients of object stores share.

// ParseEndpoint parses a host, or a URL without credentials. The result's path does not end with a slash.
func ParseEndpoint(endpoint string) (*url.URL, error) {
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || u.User != nil || u.RawQuery != "" {
		return nil, errors.New("the endpoint is no address: give a host, or a URL without user and query")
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimRight(u.Path, "/")}, nil
}

// Escape encodes all characters that could have a meaning for a server, including slashes.
func Escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// Query encodes a query. Not every server reads "+" as a space.
func Query(values url.Values) string { return strings.ReplaceAll(values.Encode(), "+", "%20") }

// Signer adds credentials to a request.
type Signer func(*http.Request) error

// Client sends requests without a body. It follows no redirect.
type Client struct {
	// Sign is nil for anonymous requests.
	Sign Signer
	role *cloud.Role // whose tokens Sign adds, or nil
	http *http.Client
}

// UseTokens signs requests with the bearer tokens of a role.
func (c *Client) UseTokens(role *cloud.Role) {
	c.role = role
	c.Sign = func(r *http.Request) error {
		found, err := RoleCredentials(r.Context(), role, r.URL)
		r.Header.Set("Authorization", "Bearer "+found.SecurityToken)
		return err
	}
}

// NewClient returns an anonymous client. transport defaults to remote.Transport.
func NewClient(transport http.RoundTripper) Client {
	if transport == nil {
		transport = egress.Transport{Base: remote.Transport()}
	}
	return Client{http: &http.Client{Transport: Transport{Base: transport}}}
}

// Close closes idle connections.
func (c Client) Close() { c.http.CloseIdleConnections() }

// Send sends a request. If the status is not a success, the error wraps a *Refusal.
func (c Client) Send(ctx context.Context, method, address string, header map[string]string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return nil, err
	}
	for name, value := range header {
		r.Header.Set(name, value)
	}
	answer, err := c.signAndSend(r)
	refused, ok := errors.AsType[*Refusal](err)
	if ok && refused.Status == http.StatusUnauthorized && c.role != nil { // it was revoked early
		c.role.Forget(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		return c.signAndSend(r.Clone(ctx))
	}
	return answer, err
}

func (c Client) signAndSend(r *http.Request) (*http.Response, error) {
	address := r.URL.String()
	if c.Sign != nil {
		if err := c.Sign(r); err != nil {
			return nil, err
		}
	}
	// These headers are set after signing, because some proxies change them.
	r.Header.Set("Accept-Encoding", "identity") // a compressed answer would have another length
	r.Header.Set("User-Agent", "shoal")
	answer, err := c.http.Do(r)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		failed.URL = address // Sign may have added a signature
	}
	return answer, err
}
