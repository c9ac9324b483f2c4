// Package client is the HTTP client for the tracker. Nodes, mirrors and controllers use it.
//
// A node calls Announce for each swarm that it takes part in: at the interval that the reply names, and whenever it
// can fetch another piece. It long-polls Desired to learn which models it should have, and calls Report with its
// progress. A controller calls SetDesired and long-polls Status.
//
// The tracker stores nothing on disk. After a restart, the next calls of all nodes and controllers rebuild its state.
// So when the tracker does not answer, every node must try again within seconds, even one that has all pieces.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Config says where the tracker is. Only URL is required.
type Config struct {
	// URL is the tracker's base address, such as https://shoal-tracker:7070.
	URL string
	// TLS is the caller's configuration for mutual TLS (certs.Bundle.Client). nil means plain text.
	TLS *tls.Config
	// Timeout limits the wait for a connection, and then the request. For a long poll, the wait time
	// is added to it. The default is 10 s: much longer than a call needs, but short enough that a node
	// soon continues on its own if the tracker hangs.
	Timeout time.Duration
}

// Client sends requests to one tracker. It is safe for concurrent use, and keeps connections open.
type Client struct {
	base    *url.URL
	http    *http.Client
	timeout time.Duration
	epoch   atomic.Pointer[string]
	// unlimited has no limit on connections. Each volume with a selector holds one, and must not block other calls.
	unlimited *Client
	sent      *sentMessages
	polled    *polled
}

// ErrNoDesired means that the tracker does not know the desired set: the cluster's controller has not written one since
// the tracker started. This is not an empty set. A node keeps the models of the last set that it got.
var ErrNoDesired = errors.New("tracker has no desired set yet (it waits for a controller)")

// Error is an answer of the tracker with an HTTP status other than 2xx.
type Error struct {
	Status  int    // HTTP status code
	Message string // the tracker's explanation
	Reason  string // see wire.ErrorReply
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("tracker answers %d: %s", e.Status, e.Message)
}

// IsNotFound reports whether err means that the tracker does not have what the caller asked for.
func IsNotFound(err error) bool { return hasStatus(err, http.StatusNotFound) }

func hasStatus(err error, status int) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == status
}

// IsOverLimit reports whether SetDesired has succeeded, except for the models beyond the tracker's
// limit. The status of each of them says so.
func IsOverLimit(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == wire.ReasonOverLimit
}

// IsNoModel reports whether the tracker has answered explicitly that the cluster has no such model. Unlike IsNotFound,
// it is false for the 404 of a proxy, or of a tracker that lacks the route.
func IsNoModel(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == http.StatusNotFound && e.Reason == wire.ReasonNoModel
}

// errOtherAnswer means that an answer is JSON, but lacks what every tracker sends. It must not count as an empty one.
var errOtherAnswer = errors.New("the answer is not that of a tracker: check the address, and any proxy in between")

// New returns a Client. It does not connect yet.
func New(cfg Config) (*Client, error) {
	base, err := url.Parse(cfg.URL)
	if err != nil {
		return nil, fmt.Errorf("tracker address: %w", err)
	}
	want := "http"
	if cfg.TLS != nil {
		want = "https"
	}
	if base.Scheme != want || base.Host == "" {
		return nil, fmt.Errorf("tracker address %q: want %s://HOST:PORT (https with certificates, http without)", cfg.URL, want)
	}
	if cfg.Timeout <= 0 {
		cfg.Timeout = 10 * time.Second
	}
	c := &Client{
		base:    base,
		timeout: cfg.Timeout,
		sent:    newSentMessages(),
		polled:  &polled{},
		http: &http.Client{Transport: &http.Transport{
			// A dial outlives its request. Without a timeout, dials to a lost node would use up MaxConnsPerHost for minutes.
			DialContext:    (&net.Dialer{Timeout: cfg.Timeout}).DialContext,
			DialTLSContext: tlsDialer{cfg, base.Hostname(), make(chan struct{}, 1)}.dial,
			// A node announces all of its layers at the same time. With the default of 2, most of these connections
			// would be closed after each call.
			MaxIdleConnsPerHost: 32,
			MaxConnsPerHost:     64,
			IdleConnTimeout:     90 * time.Second,
			DisableCompression:  true,
		}},
	}
	polls := c.http.Transport.(*http.Transport).Clone()
	polls.MaxConnsPerHost = 0
	c.unlimited = &Client{base: base, timeout: cfg.Timeout, polled: c.polled, http: &http.Client{Transport: polls}}
	return c, nil
}

// Close closes idle connections.
func (c *Client) Close() {
	c.http.CloseIdleConnections()
	if c.unlimited != nil {
		c.unlimited.Close()
	}
}

// Epoch returns the epoch of the tracker's last reply, or "" before the first reply. A new epoch means that the
// tracker was restarted.
func (c *Client) Epoch() string {
	if e := c.epoch.Load(); e != nil {
		return *e
	}
	return ""
}

// Announce reports what the node has in a swarm, and asks for a.Want leases. It does not retry. If the reply is lost,
// the node does not list the leases in its next calls, and the tracker gives them to other nodes.
func (c *Client) Announce(ctx context.Context, key wire.Key, a wire.Announce) (wire.AnnounceReply, error) {
	if a.Epoch == "" {
		a.Epoch = c.Epoch()
	}
	var reply wire.AnnounceReply
	if err := c.callJSON(ctx, http.MethodPost, wire.SwarmsPath+"/"+key.String()+"/announce", a, &reply, 0); err != nil {
		return wire.AnnounceReply{}, fmt.Errorf("announce %s: %w", key.Digest, err)
	}
	c.setEpoch(reply.Epoch)
	return reply, nil
}

// PutHashes uploads the hash layer of a blob, so that other nodes need not read it from the registry. size is the size
// of the blob in bytes. The tracker verifies the layer.
func (c *Client) PutHashes(ctx context.Context, key wire.Key, size int64, layer model.HashLayer) error {
	raw, err := layer.MarshalBinary()
	if err != nil {
		return err
	}
	req := request{method: http.MethodPut, path: hashesPath(key, size), body: raw, contentType: "application/octet-stream"}
	if _, err := c.send(ctx, req); err != nil {
		return fmt.Errorf("put hash layer of %s: %w", key.Digest, err)
	}
	return nil
}

// Hashes returns the hash layer of a blob, verified against the key's root. size is the size of the blob in bytes. If
// the tracker does not have the layer (IsNotFound), the caller reads it from the registry.
func (c *Client) Hashes(ctx context.Context, key wire.Key, size int64) (model.HashLayer, error) {
	raw, err := c.get(ctx, request{path: hashesPath(key, size), limit: wire.MaxHashLayer})
	if err != nil {
		return nil, fmt.Errorf("hash layer of %s: %w", key.Digest, err)
	}
	layer, err := model.ParseHashLayer(raw, key.Root, size)
	if err != nil {
		return nil, fmt.Errorf("hash layer of %s from the tracker: %w", key.Digest, err)
	}
	return layer, nil
}

func hashesPath(key wire.Key, size int64) string {
	return wire.HashesPath + "/" + key.String() + "?size=" + strconv.FormatInt(size, 10)
}

// SetDesired replaces the desired set of the caller's cluster. If d contains no models, the new set is empty. Only a
// controller may call it. Only the changes since the last call are sent. See also IsOverLimit.
func (c *Client) SetDesired(ctx context.Context, d wire.Desired) error {
	err := c.sent.desired.send(ctx, func(base delta.Sent, step stepper) (delta.Sent, error) {
		msg, next := delta.NewSet(d).Diff(base)
		msg.Step = step(false)
		return next, c.callJSON(ctx, http.MethodPatch, wire.DesiredPath, msg, nil, 0)
	})
	if err != nil {
		return fmt.Errorf("write the desired set: %w", err)
	}
	return nil
}

// Desired returns the models that the node should have. If node is "", it returns the whole set. If the set still has
// the given revision, Desired waits up to `wait` (limited to wire.MaxWait) for a change, and then returns the current
// set. The error is ErrNoDesired if the tracker does not know the set.
func (c *Client) Desired(ctx context.Context, node, revision string, wait time.Duration) (wire.DesiredReply, error) {
	return c.pollModels(ctx, wire.DesiredPath, url.Values{"node": {node}, "revision": {revision}, "epoch": {c.Epoch()}}, wait)
}

// Selection is like Desired, but returns the models of a namespace whose labels match a selector.
func (c *Client) Selection(ctx context.Context, namespace, selector, revision string, wait time.Duration) (wire.DesiredReply, error) {
	q := url.Values{"namespace": {namespace}, "selector": {selector}, "revision": {revision}}
	return c.unlimited.pollModels(ctx, wire.SelectionPath, q, wait)
}

func (c *Client) pollModels(ctx context.Context, path string, q url.Values, wait time.Duration) (wire.DesiredReply, error) {
	wait = min(max(wait, 0), wire.MaxWait)
	q.Set("wait", wait.String())
	question := strings.Join([]string{q.Get("node"), q.Get("namespace"), q.Get("selector")}, "\n")
	reply := c.polled.get(question)
	q.Set("base", reply.Revision)
	var answer delta.Reply
	err := c.callJSON(ctx, http.MethodGet, path+"?"+q.Encode(), nil, &answer, wait)
	if err == nil {
		reply, err = answer.Apply(reply)
	}
	switch {
	case errors.Is(err, errNoContent):
		return wire.DesiredReply{}, ErrNoDesired
	case err != nil:
		return wire.DesiredReply{}, fmt.Errorf("read the desired set: %w", err)
	case reply.Revision == "" || reply.Models == nil:
		return wire.DesiredReply{}, fmt.Errorf("read the desired set: %w", errOtherAnswer)
	}
	c.setEpoch(reply.Epoch)
	c.polled.put(question, reply)
	reply.Models, reply.Unfinished = cloneModels(reply.Models), cloneModels(reply.Unfinished)
	reply.Images = slices.Clone(reply.Images)
	return reply, nil
}

// Model returns the desired model with this name in the caller's cluster, even if the calling node should not preload
// it. The result has no Login. If the cluster has no such model, the error satisfies IsNoModel. The error is
// ErrNoDesired if the tracker does not know the desired set.
func (c *Client) Model(ctx context.Context, name string) (wire.DesiredModel, error) {
	var m wire.DesiredModel
	err := c.callJSON(ctx, http.MethodGet, wire.ModelPath+"?"+url.Values{"name": {name}}.Encode(), nil, &m, 0)
	switch {
	case errors.Is(err, errNoContent):
		return wire.DesiredModel{}, ErrNoDesired
	case err != nil:
		return wire.DesiredModel{}, fmt.Errorf("look up model %s: %w", name, err)
	case m.Name != name:
		return wire.DesiredModel{}, fmt.Errorf("look up model %s: %w", name, errOtherAnswer)
	}
	return m, nil
}

// Status returns what has changed in the caller's cluster since revision `after`. The first call passes 0, and each
// further call the revision of the last reply. If nothing changes within `wait` (limited to wire.MaxWait), Status
// returns an empty reply. If the Epoch differs from that of the last reply, the tracker was restarted, and the reply
// contains everything. The error is ErrNoDesired if the tracker does not know the desired set.
func (c *Client) Status(ctx context.Context, after int64, wait time.Duration) (wire.StatusReply, error) {
	wait = min(max(wait, 0), wire.MaxWait)
	q := url.Values{"after": {strconv.FormatInt(after, 10)}, "wait": {wait.String()}, "epoch": {c.Epoch()}}
	var reply wire.StatusReply
	err := c.callJSON(ctx, http.MethodGet, wire.StatusPath+"?"+q.Encode(), nil, &reply, wait)
	switch {
	case errors.Is(err, errNoContent):
		return wire.StatusReply{}, ErrNoDesired
	case err != nil:
		return wire.StatusReply{}, fmt.Errorf("read the status of models: %w", err)
	}
	c.setEpoch(reply.Epoch)
	return reply, nil
}

// Holders returns the nodes of the caller's cluster that have the desired model with this name.
func (c *Client) Holders(ctx context.Context, name string) (wire.Holders, error) {
	var h wire.Holders
	if err := c.callJSON(ctx, http.MethodGet, wire.HoldersPath+"?"+url.Values{"name": {name}}.Encode(), nil, &h, 0); err != nil {
		return wire.Holders{}, fmt.Errorf("look up the nodes that have %s: %w", name, err)
	}
	return h, nil
}

// DraftHolders returns the addresses of nodes of the caller's cluster that have all files of a draft.
func (c *Client) DraftHolders(ctx context.Context, reference string) ([]string, error) {
	var h wire.DraftHolders
	if err := c.callJSON(ctx, http.MethodGet, wire.DraftsPath+"/"+wire.ImageID(reference), nil, &h, 0); err != nil {
		return nil, fmt.Errorf("look up the nodes that have %s: %w", reference, err)
	}
	return h.Addrs, nil
}

// Nodes returns which node of the caller's cluster has which model. Callers should keep to the reply's ReuseMS.
func (c *Client) Nodes(ctx context.Context) (wire.NodesReply, error) {
	var reply wire.NodesReply
	err := c.callJSON(ctx, http.MethodGet, wire.NodesPath, nil, &reply, 0)
	if err == nil && reply.ReuseMS == 0 {
		err = errOtherAnswer
	}
	if err != nil {
		return wire.NodesReply{}, fmt.Errorf("read the nodes: %w", err)
	}
	return reply, nil
}

// Progress returns the last report of every node in the caller's cluster, sorted by name. A client whose certificate
// names no cluster gets the reports of all clusters.
func (c *Client) Progress(ctx context.Context) ([]wire.Progress, error) {
	var all []wire.Progress
	if err := c.callJSON(ctx, http.MethodGet, wire.ProgressPath, nil, &all, 0); err != nil {
		return nil, fmt.Errorf("read progress: %w", err)
	}
	return all, nil
}

// Swarms returns the state of all swarms, sorted by key. Nodes may not call it: a node that knows the key of a swarm
// can join it and read the blob.
func (c *Client) Swarms(ctx context.Context) ([]wire.Swarm, error) {
	var all []wire.Swarm
	if err := c.callJSON(ctx, http.MethodGet, wire.SwarmsPath, nil, &all, 0); err != nil {
		return nil, fmt.Errorf("read swarms: %w", err)
	}
	return all, nil
}

func (c *Client) setEpoch(epoch string) {
	if epoch != "" && epoch != c.Epoch() {
		c.epoch.Store(&epoch)
	}
}
