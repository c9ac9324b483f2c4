package peer

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestNewChecksConfig(t *testing.T) {
	t.Parallel()
	s := peertest.OpenStore(t, t.TempDir(), 0)
	bt := peertest.NewSwarm(t, 0, nil)
	defer func() {
		if err := bt.Close(); err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	models := []wire.DesiredModel{{Name: "m", Reference: "r/m:1"}}
	for name, c := range map[string]struct {
		cfg  Config
		want string // in the error; "" for success
	}{
		"no name":   {Config{Store: s, Swarm: bt, Models: models}, "no name"},
		"no store":  {Config{Name: "n", Swarm: bt, Models: models}, "store and swarm"},
		"no swarm":  {Config{Name: "n", Store: s, Models: models}, "store and swarm"},
		"no models": {Config{Name: "n", Store: s, Swarm: bt}, "without a tracker"},
		"complete":  {Config{Name: "n", Store: s, Swarm: bt, Models: models}, ""},
	} {
		_, err := New(c.cfg)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// checkSent checks that the registry has sent each layer exactly once. Tests that count bytes exactly do
// not call t.Parallel: a node that gets no CPU for seconds asks for pieces again.
func (r *region) checkSent(image *model.Image) {
	r.T.Helper()
	for _, l := range image.Layers {
		if sent := r.Registry.Sent(l.Digest); sent != l.Size {
			r.T.Errorf("the registry has sent %d bytes of layer %s, which has %d", sent, l.Digest, l.Size)
		}
	}
}

// TestTwoNodesOneCopy: the second node gets everything from the first one.
func TestTwoNodesOneCopy(t *testing.T) {
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	r.Desire("v1")
	metrics := prometheus.NewRegistry()
	first := r.newNode(func(c *Config) { c.Registerer = metrics })
	m := first.reach("v1", StateReady)
	if m.Bytes != image.Size() || m.Total != image.Size() || m.RegistryBytes != image.Size() || m.PeerBytes != 0 || m.WastedBytes != 0 || m.Error != "" {
		t.Errorf("the first node reports %+v of %d bytes", m, image.Size())
	}
	if m.Digest != image.Digest().String() {
		t.Errorf("the first node reports the digest %s, want %s", m.Digest, image.Digest())
	}
	second := r.newNode()
	m = second.reach("v1", StateReady)
	if m.Bytes != image.Size() || m.RegistryBytes != 0 || m.PeerBytes != image.Size() {
		t.Errorf("the second node reports %+v of %d bytes", m, image.Size())
	}
	first.checkTree("v1", files)
	second.checkTree("v1", files)
	r.checkSent(image)
	wait.Until(t, func() error {
		all, err := r.Control.Progress(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range all {
			if len(p.Models) != 1 || p.Models[0].State != StateReady || p.Models[0].Bytes != image.Size() {
				return fmt.Errorf("the tracker knows %+v", p)
			}
		}
		if len(all) != 2 {
			return fmt.Errorf("the tracker knows %d nodes", len(all))
		}
		return nil
	})
	if got := first.SwarmKeys(); len(got) != len(image.Layers) {
		t.Errorf("the first node is in the swarms %v", got)
	}
	want := map[string]float64{
		"shoal_peer_received_bytes_total registry": float64(image.Size()), "shoal_peer_received_bytes_total peers": 0,
		"shoal_peer_sent_bytes_total": float64(image.Size()), "shoal_peer_models Ready": 1,
	}
	for name, sum := range gather(t, metrics) {
		if w, ok := want[name]; ok && sum != w {
			t.Errorf("%s is %v, want %v", name, sum, w)
		}
		delete(want, name)
	}
	if len(want) > 0 {
		t.Errorf("there are no metrics %v", want)
	}
}

// gather returns the values of metrics. The key is the name, followed by the values of the labels.
func gather(t *testing.T, from prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName()
			for _, l := range m.GetLabel() {
				name += " " + l.GetValue()
			}
			out[name] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return out
}

func modelImage(m *model.Image) *image.Image { return &image.Image{Model: m} }

// TestStopDuringTransfer: after a restart, a node does not fetch again what it has.
func TestStopDuringTransfer(t *testing.T) {
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	var asked atomic.Int32
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Header.Get("Range") != "" && asked.Add(1) > 3 {
			return registryserver.Fault{Wait: make(chan struct{})}
		}
		return registryserver.Fault{}
	})
	r.Desire("v1")
	n := r.newNode()
	wait.Until(t, func() error {
		if m := n.model("v1"); m.Bytes == 0 {
			return fmt.Errorf("%+v", m)
		}
		return nil
	})
	n.stop()
	r.SetFault(nil)
	layers := modelImage(image).Specs()
	held := func() (sum int64) {
		s := peertest.OpenStore(t, n.dir, 0)
		defer func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}()
		for _, spec := range layers {
			b, err := s.OpenBlob(wait.Context(t), spec.Key())
			if err != nil {
				continue // the node has nothing of it
			}
			sum += b.HeldBytes()
			if err := b.Close(); err != nil {
				t.Error(err)
			}
		}
		return sum
	}()
	if held == 0 || held == image.Size() {
		t.Fatalf("the node had %d bytes of %d: the test shows nothing", held, image.Size())
	}
	n.start()
	if m := n.reach("v1", StateReady); m.RegistryBytes != image.Size()-held {
		t.Errorf("%d bytes were fetched again: %+v", m.RegistryBytes-(image.Size()-held), m)
	}
	n.checkTree("v1", files)
}

// TestNobodyAnswersAfterRestart: a node starts with the models that it has, though neither the tracker nor the registry
// answers.
func TestNobodyAnswersAfterRestart(t *testing.T) {
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.stop()
	r.SetTrackerDown(true)
	r.SetFault(peertest.RegistryDown)
	n.start()
	if m := n.reach("v1", StateReady); m.RegistryBytes != 0 || m.Bytes != image.Size() {
		t.Errorf("after the restart: %+v", m)
	}
	n.checkTree("v1", files)
	r.checkSent(image)
}

// TestMissingTag: a model fails while its tag does not exist, and is fetched when the tag exists.
func TestMissingTag(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	good := peertest.ModelFiles(1)
	r.Push("good", good)
	r.Desire("good", "late")
	n := r.newNode()
	n.reach("good", StateReady)
	m := n.reach("late", StateFailed)
	if !strings.Contains(m.Error, r.Reference("late")) || !strings.Contains(m.Error, "not found") {
		t.Errorf("the error is %q", m.Error)
	}
	late := peertest.ModelFiles(2)
	r.Push("late", late)
	if m = n.reach("late", StateReady); m.Error != "" {
		t.Errorf("the model is ready, with the error %q", m.Error)
	}
	n.checkTree("good", good)
	n.checkTree("late", late)
}

func TestInvalidReferences(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	n := r.newNode(func(c *Config) {
		c.Tracker = nil
		c.Models = []wire.DesiredModel{
			{Name: "odd", Reference: "::"}, {Name: "elsewhere", Reference: "registry.example.com/a:b"},
		}
	})
	for name, want := range map[string]string{"odd": "image reference", "elsewhere": "neither a mirror nor an upstream"} {
		if m := n.reach(name, StateFailed); !strings.Contains(m.Error, want) {
			t.Errorf("%s fails with %q, want %q", name, m.Error, want)
		}
	}
}
