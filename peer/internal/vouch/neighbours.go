// Package vouch is how the nodes of a cluster hand on the metadata of models while no mirror answers
// (docs/adr/0016). Offers answers for package peer, and an Asker asks for package permission.
//
// Both sides talk only to nodes of their own cluster. Every answer is verified against the image's digest.
package vouch

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/peer/internal/image"
)

// Path is the prefix of the paths that Offers.Handler serves.
const Path = "/v1/images/"

// Neighbours says how a node reaches the other nodes of its cluster. peer.Neighbours describes the fields.
type Neighbours struct {
	Find     func(ctx context.Context, key string) []string
	TLS      *tls.Config
	Identify func(*http.Request) (certs.Identity, bool)
	Cluster  func() string
}

const (
	// A node asks at most askNeighbours of the nearNeighbours nearest ones. It chooses them at random, so that a few that
	// fail cannot block it, and so that nodes that start together ask different ones.
	askNeighbours, nearNeighbours = 4, 16
	// connectTimeout limits each step until a neighbour's answer begins. The neighbour may have been on the mirror's node.
	connectTimeout = 2 * time.Second
	// neighbourTimeout limits a whole request. Most answers have a few kilobytes.
	neighbourTimeout = 30 * time.Second
	// maxVoucher is the maximum size of a voucher in bytes: four documents in base64.
	maxVoucher = image.MaxMetadata*4/3 + 4096
)

// ErrNoNeighbour means that there was nobody to ask.
var ErrNoNeighbour = errors.New("no neighbour has the model")

func (n Neighbours) cluster() string {
	if n.Cluster == nil {
		return ""
	}
	return n.Cluster()
}

// Key returns the key by which the nodes of this cluster find those that have an image.
func (n Neighbours) Key(id string) string { return "image/" + n.cluster() + "/" + id }

// isNeighbour reports whether id is a node of this cluster. Each cluster has its own desired set and its own logins.
func (n Neighbours) isNeighbour(id certs.Identity) bool {
	return id.Role == certs.Node && id.Cluster == n.cluster()
}

// Get reads at most limit bytes from a neighbour. Each request has its own connection: requests are rare, and a
// connection that is kept may lead to a lost node.
func (n Neighbours) Get(ctx context.Context, addr, path string, limit int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, neighbourTimeout)
	defer cancel()
	scheme := "https://"
	if n.TLS == nil {
		scheme = "http://"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+Path+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSClientConfig: n.TLS,
		TLSHandshakeTimeout: connectTimeout, ResponseHeaderTimeout: connectTimeout,
		DisableKeepAlives: true, DisableCompression: true,
	}
	resp, err := transport.RoundTrip(req) // follows no redirect
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.TLS != nil {
		if id, err := certs.Of(resp.TLS.PeerCertificates[0]); err != nil || !n.isNeighbour(id) {
			return nil, fmt.Errorf("it answers as %s, which is no node of this cluster", id)
		}
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answers with status %d", resp.StatusCode)
	}
	return stream.ReadAll(resp.Body, limit)
}
