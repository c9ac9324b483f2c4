package mirror

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

func (r *rig) prefetch(who string, request prefetch.Request) (status int, body string) {
	r.t.Helper()
	raw, err := json.Marshal(request)
	if err != nil {
		r.t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(wait.Context(r.t), http.MethodPost, r.url+prefetch.Path+"?ns="+request.Registry, bytes.NewReader(raw))
	if err != nil {
		r.t.Fatal(err)
	}
	req.Header.Set(asHeader, who)
	resp, err := r.client.Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	if raw, err = io.ReadAll(resp.Body); err != nil {
		r.t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}

func requestFor(d digest.Digest, size, room int64) prefetch.Request {
	return prefetch.Request{Registry: "reg.example.com", Repository: repoName, Layer: prefetch.Layer{Digest: d, Size: size}, Room: room}
}

// TestPrefetchGrantsNothing: a controller gets a layer onto the disk. Nodes read it only when an image names it.
func TestPrefetchGrantsNothing(t *testing.T) {
	const size, controller = 5000, "cluster/one/controller"
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker, c.Identify = tracker, identify })
	layer, content := r.push(size)
	r.pushImage("v1", layer)
	r.private(func(_ *http.Request, a string) bool { return a == basic("alice", "secret") })
	tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"one": nil}})
	login := wire.Login{Username: "alice", Password: "secret"}

	for name, tt := range map[string]struct {
		who    string
		change func(*prefetch.Request)
		want   int
	}{
		"a node":              {"cluster/one/node/n1", func(*prefetch.Request) {}, 403},
		"a person":            {"client", func(*prefetch.Request) {}, 403},
		"a wrong password":    {controller, func(r *prefetch.Request) { r.Login.Password = "guess" }, 403},
		"an unknown registry": {controller, func(r *prefetch.Request) { r.Registry = "other.example.com" }, 404},
		"a wrong name":        {controller, func(r *prefetch.Request) { r.Repository = "../x" }, 400},
		"a tag":               {controller, func(r *prefetch.Request) { r.Digest = "x/manifests/v1" }, 400},
		"a long request":      {controller, func(r *prefetch.Request) { r.Login.Password = strings.Repeat("x", maxPrefetchBytes) }, 400},
	} {
		request := requestFor(layer, size, size)
		request.Login = prefetch.Login(login)
		tt.change(&request)
		if status, body := r.prefetch(tt.who, request); status != tt.want || r.kept(layer) {
			t.Errorf("%s: %d %s, want %d; the layer is kept: %t", name, status, body, tt.want, r.kept(layer))
		}
	}

	request := requestFor(layer, size, size)
	request.Login = prefetch.Login(login)
	refusals := r.upstream.Sent(layer) // their bodies
	if status, body := r.prefetch(controller, request); status != http.StatusNoContent || r.upstream.Sent(layer) != refusals+size {
		t.Fatalf("%d %s; the registry has sent %d bytes", status, body, r.upstream.Sent(layer))
	}
	if got := r.get(blobPath(layer), asHeader, "cluster/one/node/n1"); got.status != http.StatusForbidden {
		t.Errorf("a node reads a layer of no image: %d", got.status)
	}
	tracker.reply(t, wire.DesiredReply{Models: []wire.DesiredModel{{Name: "m", Cluster: "one", Reference: "reg.example.com/" + repoName + ":v1", Login: &login}}})
	if got := r.get(blobPath(layer), asHeader, "cluster/one/node/n1"); !bytes.Equal(got.body, content) || r.upstream.Sent(layer) != refusals+size {
		t.Errorf("with the image: %d; the registry has sent %d bytes of %d", got.status, r.upstream.Sent(layer), size)
	}
}

func TestPrefetchNeedsRoomForTheModel(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker, c.Quota = tracker, 10*mib })
	desired, _ := r.push(5 * mib)
	r.pushImage("v1", desired)
	tracker.say(t, "reg.example.com/"+repoName+":v1")
	r.get(blobPath(desired))
	layer, _ := r.push(mib)
	client := prefetch.NewClient([]string{strings.TrimPrefix(r.url, "http://")}, nil)

	if err := client.Fetch(wait.Context(t), requestFor(layer, mib, 6*mib)); err == nil || !strings.Contains(err.Error(), "no room for this model") || r.upstream.Sent(layer) > 0 {
		t.Errorf("a model that does not fit: %v; the registry has sent %d bytes", err, r.upstream.Sent(layer))
	}
	if err := client.Fetch(wait.Context(t), requestFor(layer, mib, 3*mib)); err != nil || !r.kept(layer) || !r.kept(desired) {
		t.Errorf("a model that fits: %v; kept: %t, and the desired one: %t", err, r.kept(layer), r.kept(desired))
	}
}

// TestPrefetchIsFirst: the request arrives before the desired set, which has a new registry and no new image.
func TestPrefetchIsFirst(t *testing.T) {
	const size = 5000
	tracker := &trackerWithNews{
		fakeTracker: make(fakeTracker),
		set:         wire.DesiredReply{Registries: map[string][]string{"one": {"reg.example.com"}}},
	}
	r := newRig(t, func(c *Config) {
		c.Tracker, c.Identify = tracker, identify
		c.Reach, c.Upstreams = map[string]Upstream{"reg.example.com": c.Upstreams[0]}, nil
	})
	tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"one": nil}})
	layer, _ := r.push(size)

	status, body := r.prefetch("cluster/one/controller", requestFor(layer, size, size))
	if sent := r.upstream.Sent(layer); status != http.StatusNoContent || sent != size {
		t.Errorf("%d %s; the registry has sent %d bytes of %d", status, body, sent, size)
	}
}
