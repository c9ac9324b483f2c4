package peer

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/tracker/wire"
)

// NeighboursPath is the prefix of the paths of Peer.NeighboursHandler. ID is a wire.ImageID.
//
//	GET /v1/images/ID                  index, manifest, config and file table, as JSON
//	GET /v1/images/ID/hashes/DIGEST    the hash layer of one of the image's layers
const NeighboursPath = "/v1/images/"

// Neighbours says how a node reaches the other nodes of its cluster. While no mirror answers, they vouch for the models
// that they have (docs/adr/0016). With the zero value, the node does not ask them.
type Neighbours struct {
	// Find returns the HOST:PORT at which other peers serve their NeighboursHandler, for those peers whose SwarmKeys
	// contain key. The nearest ones come first.
	Find func(ctx context.Context, key string) []string
	// TLS is the client side of mutual TLS with other nodes. nil means plain HTTP.
	TLS *tls.Config
	// Identify returns who sent a request (certs.From). nil means that identities are not checked.
	Identify func(*http.Request) (certs.Identity, bool)
	// Cluster returns the cluster in the node's certificate. nil means that there is none.
	Cluster func() string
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

var errNoNeighbour = errors.New("no neighbour has the model")

func (n Neighbours) cluster() string {
	if n.Cluster == nil {
		return ""
	}
	return n.Cluster()
}

// key returns the key by which the nodes of this cluster find those that have an image.
func (n Neighbours) key(id string) string { return "image/" + n.cluster() + "/" + id }

// isNeighbour reports whether id is a node of this cluster. Each cluster has its own desired set and its own logins.
func (n Neighbours) isNeighbour(id certs.Identity) bool {
	return id.Role == certs.Node && id.Cluster == n.cluster()
}

// get reads at most limit bytes from a neighbour. Each request has its own connection: requests are rare, and a
// connection that is kept may lead to a lost node.
func (n Neighbours) get(ctx context.Context, addr, path string, limit int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, neighbourTimeout)
	defer cancel()
	scheme := "https://"
	if n.TLS == nil {
		scheme = "http://"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+NeighboursPath+path, http.NoBody)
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

// askNeighbour requests a path below the task's image from one neighbour after another, until accept returns nil for an
// answer. The neighbour that answered last is asked first.
func (t *task) askNeighbour(ctx context.Context, path string, limit int64, accept func([]byte) error) error {
	n, id := t.peer.cfg.Neighbours, wire.ImageID(t.model.Reference)
	if n.Find == nil || t.pinnedDigest() == "" {
		return errNoNeighbour
	}
	ask := func(addr string) error {
		raw, err := n.get(ctx, addr, id+path, limit)
		if err == nil {
			err = accept(raw)
		}
		if err != nil {
			return fmt.Errorf("neighbour %s: %w", addr, err)
		}
		t.neighbour.Store(&addr)
		return nil
	}
	if last := t.neighbour.Load(); last != nil && ask(*last) == nil {
		return nil
	}
	found := n.Find(ctx, n.key(id))
	if len(found) == 0 {
		return errNoNeighbour
	}
	found = slices.Clone(found[:min(len(found), nearNeighbours)])
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	var errs []error
	for _, addr := range found[:min(len(found), askNeighbours)] {
		err := ask(addr)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// imageFromNeighbours returns the task's image from a neighbour that vouches for it.
func (t *task) imageFromNeighbours(ctx context.Context) (img *image.Image, err error) {
	err = t.askNeighbour(ctx, "", maxVoucher, func(raw []byte) (err error) {
		img, err = parseVoucher(ctx, raw, t.pinnedDigest(), image.TableRoom(t.otherTables()))
		return err
	})
	return img, err
}

// parseVoucher returns the image with the digest d from a neighbour's answer. It trusts nothing in it.
func parseVoucher(ctx context.Context, raw []byte, d digest.Digest, room int64) (*image.Image, error) {
	var answer state.Voucher
	if err := json.Unmarshal(raw, &answer); err != nil {
		return nil, err
	}
	if answer.Metadata == nil {
		return nil, errors.New("the answer has no metadata")
	}
	return answer.Metadata.Image(ctx, d, room)
}

// hashesFromNeighbours returns the hash layer of one of the task's layers, verified against the layer's root.
func (t *task) hashesFromNeighbours(ctx context.Context, l model.Layer) (hashes model.HashLayer, err error) {
	err = t.askNeighbour(ctx, "/hashes/"+l.Digest.String(), l.HashesDescriptor().Size, func(raw []byte) (err error) {
		hashes, err = model.ParseHashLayer(raw, l.Root, l.Size)
		return err
	})
	return hashes, err
}
