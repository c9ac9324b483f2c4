package test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/traffic/patience"
)

// gossipFlags returns the flags of a node that uses gossip on its own address, and should have tag.
func (r *region) gossipFlags(tag string) []string {
	r.t.Helper()
	keys := r.Path("gossip.keys")
	if _, err := os.Stat(keys); err != nil {
		writeFile(r.t, keys, []byte(succeed(r.t, "certs", "gossip-key")))
	}
	flags := []string{
		"--gossip", fmt.Sprintf("127.0.0.%d:0", len(r.Nodes)+2), "--gossip-keys", keys, "--model", tag + "=" + r.reference(tag),
	}
	if len(r.Nodes) > 0 {
		first, err := r.Nodes[0].AwaitAddr(r.t.Context(), "gossip")
		must(r.t, err)
		flags = append(flags, "--join", first)
	}
	return flags
}

// allLayersAtOnce keeps nodes with Slack.Sharers from waiting for each other in different swarms.
const allLayersAtOnce = "--layers=8"

// Without a tracker, eight nodes find each other by gossip, and the mirror sends one copy.
func TestNoTracker(t *testing.T) {
	t.Parallel()
	r := newBareRegion(t)
	r.setSlack(patience.Slack{Nodes: time.Hour, Sharers: 7})
	image, files := r.addAnyModel()
	for range 8 {
		r.addNode(append(r.gossipFlags("v1"), allLayersAtOnce)...)
	}
	r.awaitFiles(image, files, r.Nodes...)
	checkCopies(t, "the mirror sent", r.mirrorSent(), imageSize(image), 102)
	for _, l := range image.Layers {
		if sent := r.upstream.Sent(l.Digest); sent != l.Size {
			t.Errorf("the registry sent %d bytes of layer %s, it has %d", sent, l.Digest, l.Size)
		}
	}
}

// Each of four nodes has another large file of a model. They complete the model from each other when the mirror and the registry are
// down.
func TestOnlyPeersLeft(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	r := newBareRegion(t)
	dir, files := makeShards(t, 0, 16, 16, 16, 16)
	image := r.push(dir, "v1")
	var small int64 // layers that every node may fetch
	large := map[string]bool{}
	for _, l := range image.Layers {
		if l.Size < 16<<20 {
			small += l.Size
			continue
		}
		large[l.Digest.String()] = true
	}
	r.upstream.set(func(req *http.Request) registryserver.Fault {
		// The registry still answers that it has the layers. Nodes take a layer from each other only if the registry has confirmed it.
		if large[filepath.Base(req.URL.Path)] && req.Method != http.MethodHead {
			return registryserver.Fault{Status: http.StatusServiceUnavailable}
		}
		return registryserver.Fault{}
	})
	alone := []string{"--layers", "8", "--model", "v1=" + r.reference("v1")} // so that no layer waits for those that the registry does not send
	for _, shard := range []string{"a", "b", "c", "d"} {
		own := r.Path("own-" + shard)
		writeFile(t, filepath.Join(own, shard+".safetensors"), files[shard+".safetensors"])
		r.addNode(append(alone, "--adopt", own)...)
	}
	for i, n := range r.Nodes {
		shard := files[string(rune('a'+i))+".safetensors"]
		r.until(n.Name+" has its file", func() bool {
			models := r.status(n).Models
			return len(models) == 1 && models[0].Bytes >= int64(len(shard))+small
		})
		r.until(n.Name+" has a confirmation for all layers", func() bool { return confirmed(t, n) })
		if _, err := os.Stat(tree(n, image)); err == nil {
			t.Fatalf("%s has the whole model: the test shows nothing", n.Name)
		}
	}
	r.kill(r.Mirror)
	r.upstream.set(func(*http.Request) registryserver.Fault {
		return registryserver.Fault{Status: http.StatusServiceUnavailable}
	})
	nodes := r.Nodes
	r.Nodes = nil
	for _, n := range nodes {
		r.kill(n)
		r.start(n, r.gossipFlags("v1")...)
		r.Nodes = append(r.Nodes, n)
	}
	r.awaitFiles(image, files, r.Nodes...)
	for _, n := range r.Nodes {
		for _, m := range r.status(n).Models {
			if m.RegistryBytes != 0 {
				t.Errorf("%s reports %d bytes from the registry, which is down", n.Name, m.RegistryBytes)
			}
		}
	}
}

// confirmed reports whether a node remembers that the registry has all layers of its only model.
func confirmed(t *testing.T, n *daemon) bool {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(n.Dir, "node", "images", "*.json"))
	if err != nil || len(found) != 1 {
		return false
	}
	raw, err := os.ReadFile(found[0])
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(raw), `"confirmed":true`)
}

// If gossip reaches no peer, the tracker is still used.
func TestGossipBlocked(t *testing.T) {
	t.Parallel()
	r := newPatientRegion(t, 0)
	image, files := r.addAnyModel()
	for range 3 {
		// Nothing listens at the address to join, as behind a firewall.
		flags := r.gossipFlags("v1")
		if at := len(flags) - 2; flags[at] == "--join" {
			flags = flags[:at]
		}
		r.addNode(append(flags, "--join", "127.0.0.250:1")...)
	}
	r.setDesired("v1")
	r.awaitFiles(image, files, r.Nodes...)
	checkCopies(t, "the mirror sent", r.mirrorSent(), imageSize(image), 102)
	for _, n := range r.Nodes {
		if members := r.metric(n, "shoal_gossip_peers"); members != 1 {
			t.Errorf("%s has found %d peers: the test shows nothing", n.Name, members)
		}
	}
}

// Nodes use a tracker that starts later, and gossip when it is killed.
func TestTrackerComesAndGoes(t *testing.T) {
	t.Parallel()
	r := newPatientRegion(t, 0)
	r.setSlack(patience.Slack{Nodes: time.Hour, Sharers: 2})
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.kill(r.Tracker)
	for range 3 {
		r.addNode(append(r.gossipFlags("v1"), allLayersAtOnce)...)
	}
	for _, n := range r.Nodes {
		r.until(n.Name+" continues without the tracker", func() bool {
			models := r.status(n).Models
			return len(models) == 1 && models[0].Bytes >= h.before(image)
		})
	}
	r.start(r.Tracker)
	r.until("the nodes announce to the tracker", func() bool {
		swarms, err := r.Control.Swarms(t.Context())
		if err != nil {
			return false
		}
		for _, s := range swarms {
			if s.Nodes == len(r.Nodes) && strings.HasPrefix(s.Key, h.layer.Digest.Encoded()) {
				return true
			}
		}
		return false
	})
	r.kill(r.Tracker)
	h.release()
	r.awaitFiles(image, files, r.Nodes...)
	checkCopies(t, "the mirror sent", r.mirrorSent(), imageSize(image), 120)
}
