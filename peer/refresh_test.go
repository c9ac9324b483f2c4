package peer

import (
	"net/http"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestRefreshDuringDownload: a Pod that waits for its model follows the cluster to another image.
func TestRefreshDuringDownload(t *testing.T) {
	t.Parallel()
	// call is a call of the kubelet: what the tracker and the PersistentVolume name at that time.
	type call struct{ tracker, volume string }
	for name, c := range map[string]struct {
		calls            []call
		commit, restarts bool
		want             string
	}{
		"refreshed":                {calls: []call{{"new", "old"}}, want: "new"},
		"undone":                   {calls: []call{{"new", "new"}, {"old", "new"}}, want: "old"},
		"restarted":                {calls: []call{{"new", "old"}}, restarts: true, want: "new"},
		"between two replicas":     {calls: []call{{"none", "old"}}, want: "old"},
		"only the volume tells":    {calls: []call{{"down", "new"}}, want: "new"},
		"the volume lags":          {calls: []call{{"new", "old"}, {"down", "old"}}, want: "new"},
		"a cache keeps its commit": {calls: []call{{"new", "old"}}, commit: true, want: "old"},
		"a cache gets another":     {calls: []call{{"new", "new"}}, commit: true, want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			references, trees, layers := map[string]string{}, map[string]string{}, map[string]bool{}
			for _, tag := range []string{"old", "new"} {
				pushed := r.Push(tag, map[string][]byte{"a.txt": []byte(tag)})
				references[tag] = r.Host() + "/" + peertest.Repository + "@" + pushed.Digest().String()
				trees[pushed.Manifest.Digest.String()] = tag
				layers[pushed.Layers[0].Digest.String()] = tag != c.want
			}
			r.SetFault(func(req *http.Request) registryserver.Fault {
				if isRefused := layers[peertest.BlobOf(req)]; isRefused {
					return peertest.RegistryRefuses(req)
				}
				return registryserver.Fault{}
			})
			n := r.newNode()
			v := csi.Volume{Target: "/pods/1", Model: "m"}
			for i, call := range append([]call{{"old", "old"}}, c.calls...) {
				switch m := r.Desired("m"); call.tracker {
				case "down":
					r.SetTrackerDown(true)
				case "none":
					r.DesireModels()
				default:
					m.Reference, m.AllNodes = references[call.tracker], false
					r.DesireModels(m)
				}
				if c.restarts && i > 0 {
					n.stop()
					n.start()
				}
				if v.Image = references[call.volume]; c.commit {
					v.Commit = call.volume
				}
				if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
					t.Fatal(err)
				}
			}
			n.Peer.mu.Lock()
			awaited := n.volumes[v.Target].reference
			n.Peer.mu.Unlock()
			if awaited != references[c.want] {
				t.Fatalf("the Pod does not wait for the %s image", c.want)
			}
			if got := trees[image.ManifestOf(n.mount(v)).String()]; got != c.want {
				t.Errorf("the Pod has the %s image", got)
			}
		})
	}
}

// TestFirstCallAfterRefresh: a cache whose volume still names the old commit gets that one, if the
// cluster keeps it.
func TestFirstCallAfterRefresh(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	old := r.Push("old", map[string][]byte{"a.txt": []byte("old")})
	next := r.Push("new", map[string][]byte{"a.txt": []byte("new")})
	at := r.Host() + "/" + peertest.Repository + "@"
	current := wire.DesiredModel{Name: "m", Reference: at + next.Digest().String()}
	v := csi.Volume{Target: "/pods/1", Model: "m", Image: at + old.Digest().String(), Commit: "old"}
	r.DesireModels(current)
	n := r.newNode()
	if _, err := n.RequestVolume(wait.Context(t), v); err == nil {
		t.Fatal("the Pod gets an image that the cluster has given up")
	}
	earlier := wire.DesiredModel{Name: wire.EarlierName("m", v.Image), Reference: v.Image}
	r.DesireModels(current, earlier)
	if got := image.ManifestOf(n.mount(v)); got != old.Manifest.Digest {
		t.Errorf("the Pod has %s", got)
	}
	if mounts := n.Status().Mounts; len(mounts) != 1 || mounts[0].Image != earlier.Name {
		t.Errorf("the node reports %v", mounts)
	}
}
