// Package prefetch brings finished layers to the mirrors while the rest of a model is being packed or copied. A cluster's
// controller asks for them. The mirrors then have them when the nodes ask.
//
// A prefetch only saves time. It grants nothing: nodes read a layer only after an image of their cluster names it.
package prefetch

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/rendezvous"
)

// Path is the mirror's route. It takes a POST with a Request, and the registry in the parameter ns. The answer is 204
// when the layer is on the mirror's disk.
const Path = "/v1/prefetch"

// Layer is a blob that a registry has.
type Layer struct {
	Digest digest.Digest `json:"digest"`
	Size   int64         `json:"size"`
}

// Request asks for one layer.
type Request struct {
	Registry   string `json:"-"`
	Repository string `json:"repository"`
	Layer
	// Room is how many bytes of the model this mirror is expected to get. A mirror with less room refuses, because the
	// layers would evict each other, and the registry would send them twice.
	Room  int64 `json:"room"`
	Login Login `json:"login,omitzero"`
}

// Login has the fields of wire.Login, which packages in internal may not import. The zero value means the mirror's own
// configuration.
type Login struct {
	Username    string `json:"username,omitempty"`
	Password    string `json:"password,omitempty"`
	ACRInstance string `json:"acrInstance,omitempty"`
	ECRRole     bool   `json:"ecrRole,omitempty"`
}

// String hides the password.
func (l Login) String() string { return "login of " + cmp.Or(l.Username, l.ACRInstance, "the mirror") }

// Client sends requests to the mirrors of a region.
type Client struct {
	mirrors []string
	scheme  string
	http    *http.Client
}

// connectTime limits the dial and the handshake. The answer takes as long as the layer needs.
const connectTime = 10 * time.Second

// NewClient returns a client for the mirrors at HOST:PORT, named as the cluster's peers name them. config is nil for
// plain HTTP.
func NewClient(mirrors []string, config *tls.Config) *Client {
	c := &Client{mirrors: mirrors, scheme: "https", http: &http.Client{
		Transport: &http.Transport{
			TLSClientConfig: config, TLSHandshakeTimeout: connectTime, DisableKeepAlives: true,
			DialContext: (&net.Dialer{Timeout: connectTime}).DialContext,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if config == nil {
		c.scheme = "http"
	}
	return c
}

// Mirrors returns the number of mirrors.
func (c *Client) Mirrors() int { return len(c.mirrors) }

// Fetch returns when the layer is on the mirror from which the nodes will read it. There has to be a mirror.
func (c *Client) Fetch(ctx context.Context, r Request) error {
	body, err := json.Marshal(r)
	if err != nil {
		return err
	}
	mirror := rendezvous.Rank(r.Digest.String(), c.mirrors)[0]
	to := url.URL{Scheme: c.scheme, Host: mirror, Path: Path, RawQuery: url.Values{"ns": {r.Registry}}.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNoContent {
		return nil
	}
	why, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // the status is enough if this fails
	return fmt.Errorf("mirror %s answers %s: %s", mirror, resp.Status, why)
}
