package member

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	tracker "github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// cachedCluster lists objects at the cost of the manager's cache, and records lists and writes of
// statuses. It stores no status, so each reconciliation of a ModelReplica shows as a write.
type cachedCluster struct {
	client.Client
	objects         map[string][]runtime.Object // by the type of their list
	listed, written []string
	write           func() error
}

func (c *cachedCluster) add(all ...runtime.Object) {
	for _, o := range all {
		kind := fmt.Sprintf("%TList", o)
		c.objects[kind] = append(c.objects[kind], o)
	}
}

func (c *cachedCluster) List(_ context.Context, list client.ObjectList, options ...client.ListOption) error {
	kind := fmt.Sprintf("%T", list)
	c.listed = append(c.listed, kind)
	all := slices.Clone(c.objects[kind])
	if new(client.ListOptions).ApplyOptions(options).UnsafeDisableDeepCopy == nil {
		for i := range all {
			all[i] = all[i].DeepCopyObject()
		}
	}
	return apimeta.SetList(list, all)
}

func (c *cachedCluster) Status() client.SubResourceWriter { return statusRecorder{cluster: c} }

type statusRecorder struct {
	client.SubResourceWriter
	cluster *cachedCluster
}

func (r statusRecorder) Update(_ context.Context, o client.Object, _ ...client.SubResourceUpdateOption) error {
	r.cluster.written = append(r.cluster.written, o.GetName())
	return r.cluster.write()
}

func (c *cachedCluster) addModel(name string) *shoalv1alpha1.ModelReplica {
	r := &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: "ns." + name, UID: types.UID(name), Finalizers: []string{kube.MemberFinalizer}},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			Reference: "example.com/m@sha256:0", Volume: v1alpha1.VolumeCSI, ClaimName: name,
			Namespaces: []v1alpha1.NamespaceName{"ns"},
		},
	}
	pv, pvc := volumePair(r, "ns")
	pv.OwnerReferences = []metav1.OwnerReference{{UID: r.UID, Controller: new(true)}}
	pvc.OwnerReferences, pvc.Status.Phase = pv.OwnerReferences, corev1.ClaimBound
	c.add(r, pv, pvc)
	return r
}

func (c *cachedCluster) addPod(node string, age time.Duration) {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "m1"}}
	c.add(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: node, CreationTimestamp: metav1.NewTime(time.Now().Add(-age))},
		Spec: corev1.PodSpec{
			NodeName: node, Volumes: []corev1.Volume{{VolumeSource: claim}}, Containers: []corev1.Container{{Image: vllm}},
		},
	})
}

// newCachedCluster has as many adapters as nodes, and a tenth as many preloaded models. No node has
// a peer, and the tracker has not answered.
func newCachedCluster(nodes int) (*cachedCluster, *reconciler) {
	c := &cachedCluster{objects: map[string][]runtime.Object{}, write: func() error { return nil }}
	c.add(&metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Name: "ns"}})
	for i := range nodes {
		c.add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i)}})
		c.addModel(fmt.Sprint("m", i))
	}
	for i := range nodes / 10 {
		c.addModel(fmt.Sprint("preloaded", i)).Spec.PreloadConfig = &v1alpha1.PreloadConfig{}
	}
	recorder := &events.FakeRecorder{}
	return c, &reconciler{
		client: c, apiServer: c, starting: c, peerPods: &cachedCluster{}, obstacles: newObstacleMetric(),
		region:     newRegionWatcher(nil, slog.New(slog.DiscardHandler)),
		nodeEvents: nodeEvents{events: recorder}, podEvents: podEvents{events: recorder},
		nextPass: map[ctrl.Request]time.Time{}, fluidLists: map[string]fluidList{},
	}
}

// pass reconciles a request, and reports whether that asks for a whole pass.
func (c *cachedCluster) pass(tb testing.TB, m *reconciler, request string) (again bool) {
	tb.Helper()
	c.listed, c.written = nil, nil
	if _, err := m.Reconcile(tb.Context(), ctrl.Request{NamespacedName: client.ObjectKey{Name: request}}); err != nil {
		tb.Fatal(err)
	}
	select {
	case <-m.region.changes:
		return true
	default:
		return false
	}
}

func TestPassesFollowTheChange(t *testing.T) {
	c, m := newCachedCluster(3)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	defer api.Close()
	var err error
	if m.region.tracker, err = tracker.New(tracker.Config{URL: api.URL}); err != nil {
		t.Fatal(err)
	}
	defer m.region.tracker.Close()
	m.region.recordReply(wire.StatusReply{Settled: true})
	reconciles := func(want ...string) {
		t.Helper()
		c.pass(t, m, "")
		if !slices.Equal(c.written, want) {
			t.Errorf("reconciled %v, want %v", c.written, want)
		}
	}
	reconciles("ns.m0", "ns.m1", "ns.m2")
	reconciles()

	c.addPod("n0", 0)
	if again := c.pass(t, m, podsChanged); again || len(c.listed) != 1 || len(m.region.sent.PodImages["n0"]) != 1 {
		t.Errorf("a new Pod: a whole pass: %t, listed %v, sent %v", again, c.listed, m.region.sent.PodImages)
	}
	c.addPod("n1", startGrace)
	if !c.pass(t, m, podsChanged) {
		t.Error("a stuck Pod causes no whole pass")
	}
	reconciles("ns.m1")

	m.region.recordReply(wire.StatusReply{Settled: true, Models: []wire.ModelStatus{{Name: "ns.m2"}}})
	c.write = func() error { return apierrors.NewConflict(corev1.Resource("x"), "m2", nil) }
	reconciles("ns.m2")
	c.write = func() error { return nil }
	reconciles("ns.m2")
	reconciles()
}

func TestNewModelOvertakesSlowWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, m := newCachedCluster(100)
		c.write = func() error { time.Sleep(50 * time.Millisecond); return nil }
		again := c.pass(t, m, "")
		written := c.written
		first := len(written)
		c.addModel("new").CreationTimestamp = metav1.Now()
		for again {
			again = c.pass(t, m, "")
			written = append(written, c.written...)
		}
		if first > 21 || len(written) != 111 || written[first] != "ns.new" {
			t.Errorf("%d in the first pass, and in all: %v", first, written)
		}
	})
}

func TestPassesPauseAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, m := newCachedCluster(3)
		for range 2 {
			passes := 0
			for range 100 {
				c.pass(t, m, "")
				passes += min(len(c.listed), 1)
			}
			if passes < burstPasses || passes > burstPasses+2 {
				t.Errorf("%d passes for 100 events at once", passes)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestFluidIsNotListedInEachPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, m := newCachedCluster(0)
		c.addModel("m").Spec.Volume = v1alpha1.VolumeFluid
		api := &cachedCluster{}
		m.apiServer, m.cfg.FluidProfile = api, "shoal"
		for range 20 {
			if _, err := m.listObjects(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if len(api.listed) != 4 {
			t.Errorf("%d lists in 20 s, want two of each kind", len(api.listed))
		}
	})
}

// BenchmarkPass measures both passes with 100 starting Pods, without the desired set.
func BenchmarkPass(b *testing.B) {
	for _, nodes := range []int{200, 2000} {
		for _, request := range []string{podsChanged, "all"} {
			b.Run(fmt.Sprint(request, "/", nodes), func(b *testing.B) {
				c, m := newCachedCluster(nodes)
				for i := range 100 {
					c.addPod(fmt.Sprint("n", i), 0)
				}
				c.pass(b, m, "")
				for b.Loop() {
					clear(m.nextPass)
					c.pass(b, m, request)
				}
			})
		}
	}
}
