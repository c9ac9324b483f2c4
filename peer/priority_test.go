package peer

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/containerd/pullthrough"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// newTasks returns a Peer with a task for each model. The tasks do not run.
func newTasks(models ...wire.DesiredModel) (*Peer, []*task) {
	p := &Peer{
		log: discard(), images: new(pullthrough.Server), reportNow: make(chan struct{}, 1), tasks: map[string]*task{}, ending: map[*task]bool{},
		now: func() time.Time { return time.Time{} }, // no trial of the link begins
	}
	var all []*task
	for _, m := range models {
		t := newTask(p, demand{DesiredModel: m})
		p.tasks[m.Name] = t
		all = append(all, t)
	}
	return p, all
}

func TestIsHeld(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	for name, c := range map[string]struct {
		own, other int // priorities
		state      string
		err        error
		want       bool
	}{
		"a more important model is being resolved": {1, 2, StateResolving, nil, true},
		"a more important model is being fetched":  {1, 2, StateFetching, nil, true},
		"negative priorities":                      {-2, -1, StateFetching, nil, true},
		"the same priority":                        {1, 1, StateFetching, nil, false},
		"a less important model":                   {2, 1, StateFetching, nil, false},
		"the other model is ready":                 {1, 2, StateReady, nil, false},
		"the other model has failed":               {1, 2, StateFailed, broken, false},
		"the other model is tried again":           {1, 2, StateResolving, broken, false},
		"the other model is being repaired":        {1, 2, StateFetching, nodereport.ErrDamaged, false},
	} {
		p, all := newTasks(wire.DesiredModel{Name: "own", Priority: c.own}, wire.DesiredModel{Name: "other", Priority: c.other})
		all[1].setState(c.state, c.err)
		if got := p.isHeld(all[0]); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
		if p.isHeld(all[1]) && c.other > c.own {
			t.Errorf("%s: the more important model waits", name)
		}
	}
}

func TestAwaited(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state string
		err   error
		tree  digest.Digest // that the volume shows
		want  bool
	}{
		"the model is being fetched":  {state: StateFetching, want: true},
		"the model is ready":          {state: StateReady, want: true},
		"the volume has its files":    {state: StateReady, tree: digest.FromString("")},
		"there is no such image":      {state: StateFailed, err: errors.New("not found")},
		"the image is resolved again": {state: StateResolving, err: errors.New("not found")},
	} {
		p, all := newTasks(wire.DesiredModel{Name: "m", Reference: "r"})
		p.tasks = map[string]*task{all[0].model.key(): all[0]}
		all[0].setState(c.state, c.err)
		p.volumes = map[string]*volume{"target": {Volume: csi.Volume{Model: "m"}, reference: "r", manifest: c.tree}}
		if got := p.Awaited(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
		p.tasks = nil
		if got := p.Awaited(); got != (c.tree == "") {
			t.Errorf("%s, before the task starts: %t", name, got)
		}
	}
}

func TestAwaitPriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, all := newTasks(wire.DesiredModel{Name: "low"}, wire.DesiredModel{Name: "high", Priority: 1})
		low, high := all[0], all[1]
		if err := p.awaitPriority(t.Context(), high); err != nil {
			t.Error(err)
		}
		began := time.Now()
		time.AfterFunc(time.Minute, func() { high.setState(StateReady, nil) })
		if err := p.awaitPriority(t.Context(), low); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took < time.Minute || took > time.Minute+2*priorityInterval {
			t.Errorf("the less important model has waited for %v", took)
		}
		high.setState(StateFetching, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := p.awaitPriority(ctx, low); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the end of the context: %v", err)
		}
		// A priority can change while the models are fetched.
		time.AfterFunc(time.Minute, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			low.model.Priority = 1
		})
		if err := p.awaitPriority(t.Context(), low); err != nil {
			t.Error(err)
		}
	})
}

func TestAvailableTrees(t *testing.T) {
	t.Parallel()
	p, all := newTasks(
		wire.DesiredModel{Name: "a", Tier: wire.TierDisk}, wire.DesiredModel{Name: "b", Priority: 5, Tier: wire.TierMemory},
		wire.DesiredModel{Name: "c"}, wire.DesiredModel{Name: "d", Priority: 7},
	)
	for _, t := range all[:3] {
		t.tree, t.state = "/models/"+t.model.Name, StateReady
	}
	const mounted = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	all[2].tree = "/models/" + mounted
	p.volumes = map[string]*volume{"target": {manifest: digest.NewDigestFromEncoded(digest.SHA256, mounted)}}
	for _, allInMemory := range []bool{false, true} {
		p.cfg.AllInMemory = allInMemory
		var dirs []string
		for _, tree := range p.availableTrees() {
			dirs = append(dirs, tree.Dir)
			if tree.Keep != (allInMemory || tree.Name == "b") || tree.InUse != (tree.Name == "c") {
				t.Errorf("AllInMemory %t: %+v", allInMemory, tree)
			}
		}
		if want := []string{"/models/b", "/models/" + mounted, "/models/a"}; !slices.Equal(dirs, want) {
			t.Errorf("the order is %v, want %v", dirs, want)
		}
	}
}

// blobFault returns a fault for requests for the layers of an image.
func blobFault(image *model.Image, fault func(*http.Request) registryserver.Fault) func(*http.Request) registryserver.Fault {
	return func(req *http.Request) registryserver.Fault {
		if slices.ContainsFunc(image.Layers, func(l model.Layer) bool { return l.Digest.String() == peertest.BlobOf(req) }) {
			return fault(req)
		}
		return registryserver.Fault{}
	}
}

// TestPreloadWaits: nothing of a preloaded model is read while a Pod waits for another one.
func TestPreloadWaits(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	preload, wanted := r.Push("preload", peertest.ModelFiles(1)), r.Push("wanted", peertest.ModelFiles(2))
	gate := make(chan struct{})
	held := make(chan struct{}, 64)
	r.SetFault(blobFault(wanted, func(*http.Request) registryserver.Fault {
		select {
		case held <- struct{}{}:
		default:
		}
		return registryserver.Fault{Wait: gate}
	}))
	first := r.Desired("wanted")
	first.Priority = 10
	r.DesireModels(r.Desired("preload"), first)
	n := r.newNode()
	wait.Receive(t, "a request for a layer", held)
	n.reach("preload", StateFetching)
	for _, l := range preload.Layers {
		if sent := r.Registry.Sent(l.Digest); sent != 0 {
			t.Errorf("the registry has sent %d bytes of the preloaded model's layer %s", sent, l.Digest)
		}
	}
	close(gate)
	n.reach("wanted", StateReady)
	n.reach("preload", StateReady)
	n.checkTree("wanted", peertest.ModelFiles(2))
	n.checkTree("preload", peertest.ModelFiles(1))
}

// TestSlowModelLeavesRoom: a preload is fetched while a Pod's model, which has no error, does not use the link.
func TestSlowModelLeavesRoom(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("preload", map[string][]byte{"weights": make([]byte, 1<<20)}) // no layer is also in the other image
	asked, _ := holdLayers(r, r.Push("slow", peertest.ModelFiles(2)))
	slow := r.Desired("slow")
	slow.Priority = room.AwaitedPriority
	r.DesireModels(slow)
	n := r.newNode()
	wait.Receive(t, "a request for a layer", asked)
	r.DesireModels(r.Desired("preload"), slow)
	n.reach("preload", StateFetching)
	for range 2 {
		n.ahead.Add(int64(layers.MinHold / 2))
		n.model("preload") // looks at the clock
	}
	n.reach("preload", StateReady)
	if m := n.model("slow"); m.State != StateFetching || m.Stuck != "" {
		t.Errorf("the preload has waited until the slow model was %+v", m)
	}
}

// TestPodTakesTheLink: layers of a preload that have begun pause when a Pod begins to wait, and go on afterwards.
func TestPodTakesTheLink(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := map[string][]byte{"weights": make([]byte, 1<<20)}
	preload, wanted := r.Push("preload", files), r.Push("wanted", peertest.ModelFiles(2))
	asked, release := holdLayers(r, preload, wanted)
	r.Desire("preload")
	n := r.newNode()
	request := wait.Receive(t, "a request for a layer", asked)
	v := csi.Volume{Target: "target", Image: r.Reference("wanted")}
	if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
		t.Fatal(err)
	}
	wait.Receive(t, "the end of the request", request.Done())
	wait.Until(t, func() error { // a silent request would end without a pause, too
		for _, l := range preload.Layers {
			if strings.Contains(strings.Join(n.transfers.SwarmKeys(), " "), l.Digest.Encoded()) {
				return errors.New("the node is still in the swarm of " + l.Digest.String())
			}
		}
		return nil
	})
	if m := n.model("preload"); m.Error != "" {
		t.Errorf("the request has ended with an error: %+v", m)
	}
	release()
	n.mount(v)
	n.reach("preload", StateReady)
	n.checkTree("preload", files)
}

// holdLayers delays the answers for the layers of images until release is called. `asked` gets the first request.
func holdLayers(r *region, images ...*model.Image) (asked <-chan context.Context, release func()) {
	gate, first := make(chan struct{}), make(chan context.Context, 1)
	all := new(model.Image)
	for _, image := range images {
		all.Layers = append(all.Layers, image.Layers...)
	}
	r.SetFault(blobFault(all, func(req *http.Request) registryserver.Fault {
		if req.Method != http.MethodGet {
			return registryserver.Fault{}
		}
		select {
		case first <- req.Context():
		default:
		}
		return registryserver.Fault{Wait: gate}
	}))
	return first, func() { close(gate) }
}

// TestStuckModelDelaysNobody: a less important model is fetched while no byte of a more important one arrives.
func TestStuckModelDelaysNobody(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("low", map[string][]byte{"weights": make([]byte, 1<<20)}) // no layer is also in the other image
	r.SetFault(blobFault(r.Push("stuck", peertest.ModelFiles(2)), peertest.RegistryDown))
	stuck := r.Desired("stuck")
	stuck.Priority = 10
	r.DesireModels(r.Desired("low"), stuck)
	r.newNode().reach("low", StateReady)
}
