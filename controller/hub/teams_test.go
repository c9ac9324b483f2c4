package hub

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// TestTeamHistories lets namespaces name the same models at random, in virtual time, while each component
// restarts or is away. Each Pod has to start soon enough, and the source has to send a model about once.
func TestTeamHistories(t *testing.T) {
	for seed := range *histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			registry := newSmallRegistry(t, 1<<30)
			synctest.Test(t, func(t *testing.T) {
				h := newTeams(newWorld(t, registry), rand.New(rand.NewPCG(uint64(seed), 2)))
				for range teamSteps {
					h.step()
				}
				h.run(10 * time.Minute)
				h.checkEnd()
			})
		})
	}
}

const (
	teamSteps = 16
	// podPatience is how much undisturbed time a Pod may need beyond its own download, and again after each outage.
	// The hub's pauses are no longer than an outage, which lasts up to longestOutage.
	podPatience, longestOutage = 10 * time.Second, 25 * time.Second
	// wastedAtOnce is what one disturbance may cost the source. The requests under way are lost. A packing may also
	// read a little, if it sees before the draft that the source works again.
	wastedAtOnce = 2 * sourceRate
)

// teamPod is the first Pod of a namespace that names a model.
type teamPod struct {
	key      client.ObjectKey
	model    *teamModel
	hasToken bool
	// deadline moves with each disturbance.
	deadline time.Time
	runs     bool
}

func (p *teamPod) mayRead() bool { return p.hasToken || !p.model.isGated }

type teamModel struct {
	*hubModel
	use modeluse.Model
	// allowed is how many bytes its source may send.
	allowed int64
}

type teams struct {
	*world
	random       *rand.Rand
	node         *draftNode
	models       map[string]*teamModel
	pods         map[client.ObjectKey]*teamPod
	sourceIsDown atomic.Bool
	fetching     sync.WaitGroup
}

func newTeams(w *world, random *rand.Rand) *teams {
	h := &teams{world: w, random: random, models: map[string]*teamModel{}, pods: map[client.ObjectKey]*teamPod{}}
	h.node = &draftNode{oneCluster: w.cluster, fetching: map[string]bool{}, whole: map[string]map[string][]byte{}}
	w.t.Cleanup(h.fetching.Wait)
	for i, size := range []int{draftedSize, draftedSize, 1 << 20} {
		shards := 1 << random.IntN(3)
		m := &teamModel{hubModel: newHubModel(i, shards, size/shards, &h.sourceIsDown)}
		m.use, m.isGated = modeluse.Model{Kind: modeluse.HuggingFace, Name: fmt.Sprint("acme/m", i)}, random.IntN(3) == 0
		m.allowed, h.models[m.use.Name] = m.size()+m.size()/100, m
	}
	w.configure = func(r *reconciler) {
		r.clusters, r.cfg.BuiltIn.Cluster = h.node, "hub"
		r.cfg.Drafts = Drafts{Relay: new(relay.Relay), OpenOnNode: h.node.open}
		h.node.relay.Store(r.cfg.Drafts.Relay)
		r.packer.Catalog = &lending.Catalog{Client: r.client, APIServer: r.client, Namespace: "shoal"}
		r.packer.OpenSource = func(_ context.Context, from *v1alpha1.ModelSource, _ sources.Scope) (publish.Source, error) {
			return hubLogin{h.models[string(from.HuggingFace.Model)].hubModel, from.HuggingFace.Secret != ""}, nil
		}
		r.builtIn.current.Store(&builtInState{enabled: true, answers: true, run: "1"})
	}
	w.startHub(w.client)
	return h
}

func (h *teams) step() {
	outage := func(what string, set func(bool)) {
		length := time.Duration(1+h.random.Int64N(int64(longestOutage/time.Second))) * time.Second
		h.t.Log(what, "for", length)
		h.disturb(2 * length)
		set(true)
		h.run(length)
		set(false)
	}
	switch h.random.IntN(10) {
	case 0:
		outage("the mirror is away", h.node.isCutOff.Store)
	case 1:
		outage("the peer is away", h.node.isDown.Store)
	case 2:
		outage("the source is down", h.sourceIsDown.Store)
	case 3:
		outage("the registry is away", h.setRegistryAway)
	case 4, 5:
		h.t.Log("the hub restarts")
		h.disturb(0)
		h.stopHub()
		for _, kind := range h.allOperations() {
			kind.wait()
		}
		h.startHub(h.client)
	default:
		h.addPod()
	}
	h.run(time.Duration(h.random.IntN(3)) * 4 * time.Second)
	if h.random.IntN(2) == 0 {
		h.addPod()
	}
	h.run(time.Second)
}

func (h *teams) setRegistryAway(isAway bool) {
	h.builtIn.current.Store(&builtInState{enabled: true, answers: !isAway, run: "1"})
	h.requeueBuiltInUsers(h.t.Context())
}

// disturb gives the waiting Pods more time, and the models that are on their way more bytes.
func (h *teams) disturb(length time.Duration) {
	onTheirWay := map[*teamModel]bool{}
	for _, p := range h.pods {
		p.deadline = p.deadline.Add(length + podPatience)
		onTheirWay[p.model] = onTheirWay[p.model] || !p.runs
	}
	for m, is := range onTheirWay {
		if is {
			m.allowed += wastedAtOnce
		}
	}
}

// addPod creates the object of an annotation, as package byname does. The first namespace has no token.
func (h *teams) addPod() {
	team, m := h.random.IntN(3), h.models[fmt.Sprint("acme/m", h.random.IntN(len(h.models)))]
	key := client.ObjectKey{Namespace: fmt.Sprint("team-", team), Name: m.use.ClaimName()}
	if h.pods[key] != nil {
		return
	}
	h.t.Log(key.Namespace, "names", m.use.Name)
	ownDownload := time.Duration(m.size()/sourceRate) * time.Second
	h.pods[key] = &teamPod{key: key, model: m, hasToken: team > 0, deadline: time.Now().Add(ownDownload + podPatience)}
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, UID: types.UID(fmt.Sprint(h.nextSerial()))},
		Spec:       m.use.Spec("hub", ""),
	}
	if md.Spec.MaxBytes = new(int64); team > 0 {
		sources.SetSecretName(&md.Spec.ModelSource, "token")
	}
	must(h.t, h.client.Create(h.t.Context(), md))
	h.enqueue(ctrl.Request{NamespacedName: key}, 0)
}

// run lets time pass. Operations go on meanwhile, so a restart meets them at any point.
func (h *teams) run(d time.Duration) {
	const tick = 250 * time.Millisecond
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(tick) {
		for synctest.Wait(); ; synctest.Wait() {
			r, _, ok := h.agenda.next(time.Now())
			if !ok {
				break
			}
			h.reconcile(r)
		}
		for _, p := range h.pods {
			h.follow(p)
		}
	}
}

func (h *teams) reconcile(r ctrl.Request) {
	before := h.object(r.NamespacedName)
	result, err := h.Reconcile(h.t.Context(), r)
	must(h.t, err)
	md := h.object(r.NamespacedName)
	if md.Status.NeededBytes > *md.Spec.MaxBytes {
		md.Spec.MaxBytes = new(md.Status.NeededBytes)
		must(h.t, h.client.Update(h.t.Context(), md))
	}
	if md.ResourceVersion != before.ResourceVersion {
		h.enqueue(r, time.Millisecond)
	} else if result.RequeueAfter > 0 {
		h.enqueue(r, result.RequeueAfter)
	}
}

// follow lets the node fetch a Pod's draft, and the Pod start.
func (h *teams) follow(p *teamPod) {
	if p.runs {
		return
	}
	r, err := h.node.Replica(h.t.Context(), "hub", p.key.Namespace+"."+p.key.Name)
	switch {
	case err == nil && !p.mayRead():
		h.t.Fatalf("%s gets a gated model without a token", p.key)
	case err == nil && draft.Is(r.Spec.Reference) && h.node.has(r.Spec.Reference) == nil:
		h.node.begin(h.t.Context(), r.Spec.Reference, &h.fetching)
	case err == nil:
		p.runs = true
		h.cluster.changed(r.Name)
	}
	if !p.runs && p.mayRead() && time.Now().After(p.deadline) {
		h.t.Fatalf("the Pod of %s still waits: %+v", p.key, h.object(p.key).Status)
	}
}

func (h *teams) checkEnd() {
	images := map[*teamModel]string{}
	for _, p := range h.pods {
		md := h.object(p.key)
		if !p.mayRead() {
			if text := fmt.Sprint(md.Status.Conditions); isPacked(md) || !strings.Contains(text, "gated") {
				h.t.Errorf("%s: %+v", p.key, md.Status)
			}
			continue
		}
		if other, ok := images[p.model]; !isReady(md) || md.Status.Draft != nil || ok && other != md.Status.Digest {
			h.t.Errorf("%s is not Ready with the image %s: %+v", p.key, other, md.Status)
		}
		images[p.model] = md.Status.Digest
	}
	var size int64
	for m := range images {
		size += m.size()
	}
	if stored := storedIn(h.dir); stored > size+size/20+1<<20 {
		h.t.Errorf("the registry has %d bytes for models of %d", stored, size)
	}
	for name, m := range h.models {
		h.t.Logf("%s: %.2f copies", name, float64(m.sent.Load())/float64(m.size()))
		if sent := m.sent.Load(); sent > m.allowed {
			h.t.Errorf("the source has sent %d bytes of %s, which has %d. At most %d are allowed", sent, name, m.size(), m.allowed)
		}
	}
}
