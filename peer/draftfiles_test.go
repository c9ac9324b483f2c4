package peer

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

const ownController, weightsPath = "cluster/one/controller", "weights/model.gguf"

// newSecureNode starts a node of the cluster "one" whose swarm port has mutual TLS, as in shoal peer.
func (h *neighbourhood) newSecureNode() *node {
	bundle := h.certificate(certs.Identity{Role: certs.Node, Name: "n1", Cluster: "one"})
	return h.newNode(h.withDrafts, func(c *Config) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			h.T.Fatal(err)
		}
		secure, err := swarm.New(swarm.Config{
			Listener: l, ServerTLS: bundle.Server(certs.Node, certs.Mirror, certs.Controller),
			ClientTLS: bundle.Client(certs.Node), Cluster: func() string { return "one" }, Logger: discard(),
		})
		if err != nil {
			h.T.Fatal(err)
		}
		h.T.Cleanup(func() { secure.Close() })
		c.Swarm = secure
	})
}

func (h *neighbourhood) clientTLS(identity string) *tls.Config {
	h.T.Helper()
	id, err := certs.ParseIdentity(identity)
	if err != nil {
		h.T.Fatal(err)
	}
	return h.certificate(id).Client(certs.Node)
}

// askPort sends a request to the swarm port of n.
func (h *neighbourhood) askPort(n *node, identity, path, wantedRange string) (status int, body []byte) {
	h.T.Helper()
	req, err := http.NewRequestWithContext(wait.Context(h.T), http.MethodGet, "https://"+n.cfg.Swarm.Addr()+path, http.NoBody)
	if err != nil {
		h.T.Fatal(err)
	}
	req.Header.Set("Range", wantedRange)
	resp, err := (&http.Transport{TLSClientConfig: h.clientTLS(identity), DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		h.T.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		h.T.Fatal(err)
	}
	return resp.StatusCode, body
}

func draftFile(reference, path string) string {
	return wire.DraftsPath + "/" + wire.ImageID(reference) + "/file?path=" + url.QueryEscape(path)
}

func TestWhoMayReadDraft(t *testing.T) {
	t.Parallel()
	h, files := newNeighbourhood(t), peertest.RawFiles()
	reference, repository := h.PushDraft(files), h.Host()+"/"+peertest.Repository+"@"
	ordinary := repository + draft.DigestIn(reference).String() // the same manifest at another host
	packed := repository + h.Push("m", files).Digest().String()
	h.DesireModels(
		wire.DesiredModel{Name: "draft", Reference: reference, AllNodes: true},
		wire.DesiredModel{Name: "ordinary", Reference: ordinary, AllNodes: true},
		wire.DesiredModel{Name: "packed", Reference: packed, AllNodes: true})
	n := h.newSecureNode()
	for _, name := range []string{"draft", "ordinary", "packed"} {
		n.reach(name, StateReady)
	}
	weights, file := files[weightsPath], draftFile(reference, weightsPath)
	const aSwarm = "/v1/swarms/0123456789012345678901234567890123456789"
	for _, tc := range []struct {
		name, who, path, wanted string
		status                  int
		body                    []byte
	}{
		{"a file", ownController, file, "", 200, weights},
		{"its rest", ownController, file, "bytes=300001-", 206, weights[300001:]},
		{"a range behind it", ownController, file, "bytes=99999999-", 416, nil},
		{"a negative range", ownController, file, "bytes=-5-", 416, nil},
		{"another cluster's controller", "cluster/two/controller", file, "", 403, nil},
		{"a controller without a cluster", "controller", file, "", 403, nil},
		{"a node", "cluster/one/node/n2", file, "", 403, nil},
		{"a mirror", "cluster/one/mirror", file, "", 403, nil},
		{"an ordinary image", ownController, draftFile(ordinary, weightsPath), "", 404, nil},
		{"a model image", ownController, draftFile(packed, weightsPath), "", 404, nil},
		{"a folder", ownController, draftFile(reference, "weights"), "", 404, nil},
		{"a path outside", ownController, draftFile(reference, "../../pins.json"), "", 404, nil},
		{"an absolute path", ownController, draftFile(reference, n.tree("packed")+"/config.json"), "", 404, nil},
		{"the controller asks for pieces", ownController, aSwarm + "/pieces/0", "", 403, nil},
		{"the controller asks for news", ownController, aSwarm + "/news", "", 403, nil},
		{"a node asks for unknown pieces", "cluster/one/node/n2", aSwarm + "/pieces/0", "", 404, nil},
	} {
		status, body := h.askPort(n, tc.who, tc.path, tc.wanted)
		if status != tc.status || tc.body != nil && !bytes.Equal(body, tc.body) {
			t.Errorf("%s: status %d with %d bytes, want %d", tc.name, status, len(body), tc.status)
		}
	}
	if got, want := n.sample().SentOfDrafts, int64(2*len(weights)-300001); got != want {
		t.Errorf("%d bytes are counted, want %d", got, want)
	}
	if len(n.offers.IDs()) != 1 {
		t.Errorf("neighbours are offered %v, want only the model image", n.offers.IDs())
	}
}

func TestDraftIsSentWithoutTask(t *testing.T) {
	t.Parallel()
	h, files := newNeighbourhood(t), peertest.RawFiles()
	reference := h.PushDraft(files)
	h.DesireModels(wire.DesiredModel{Name: "m", Reference: reference})
	n := h.newSecureNode()
	n.mountAsCache("m", reference)
	if err := n.ReleaseVolume("/pods/m"); err != nil {
		t.Fatal(err)
	}
	n.awaitUnpinned(reference)
	h.SetFault(peertest.RegistryDown)
	for _, when := range []string{"after the Pod", "after a restart"} {
		h.awaitDraftHolders(reference, n.cfg.Swarm.Addr())
		for path, want := range files {
			if status, body := h.askPort(n, ownController, draftFile(reference, path), ""); !bytes.Equal(body, want) {
				t.Errorf("%s: %s has status %d and %d bytes", when, path, status, len(body))
			}
		}
		if len(n.allTasks()) > 0 {
			t.Errorf("%s: a task runs", when)
		}
		n.restart(0)
	}
}

func TestDraftMustBeWhole(t *testing.T) {
	t.Parallel()
	files := peertest.RawFiles()
	lacksWeights := func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) == digest.FromBytes(files[weightsPath]).String() {
			return peertest.RegistryDown(req)
		}
		return registryserver.Fault{}
	}
	for name, prepare := range map[string]func(*neighbourhood, *node, wire.DesiredModel){
		"incomplete": func(h *neighbourhood, n *node, m wire.DesiredModel) {
			h.SetFault(func(req *http.Request) registryserver.Fault {
				if req.Method == http.MethodHead { // the layer is confirmed
					return registryserver.Fault{}
				}
				return lacksWeights(req)
			})
			h.DesireModels(m)
			wait.For(h.T, "the small file", func() bool { return n.model("m").Bytes > 0 && len(n.verdicts.Drafts()) > 0 })
		},
		"unconfirmed": func(h *neighbourhood, n *node, m wire.DesiredModel) {
			same := h.Host() + "/" + peertest.Repository + "@" + draft.DigestIn(m.Reference).String()
			other := wire.DesiredModel{Name: "other", Reference: same, AllNodes: true}
			h.DesireModels(other)
			n.reach("other", StateReady)
			h.SetFault(lacksWeights)
			h.DesireModels(other, m)
			n.reach("m", StateFetching)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newNeighbourhood(t)
			m, n := wire.DesiredModel{Name: "m", Reference: h.PushDraft(files), AllNodes: true}, h.newSecureNode()
			prepare(h, n, m)
			status, _ := h.askPort(n, ownController, draftFile(m.Reference, "config.json"), "")
			if listed := n.Status().Unused; status != http.StatusNotFound || len(listed) > 0 {
				t.Errorf("status %d, and the node reports %v", status, listed)
			}
		})
	}
}
