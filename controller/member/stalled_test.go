package member

import (
	"testing"
	"testing/synctest"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/testkit/gitopstest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// inEmptyPool returns a model that Pods can use, and whose selector matches no node.
func inEmptyPool() *replicaState {
	r := replicaOf(&v1alpha1.PreloadConfig{NodeSelector: map[string]v1alpha1.LabelValue{"pool": "gpu"}})
	models := map[string]wire.ModelStatus{r.Name: {Reference: r.Spec.Reference, MirrorState: "Ready"}}
	return &replicaState{replica: r, region: &regionState{settled: true, models: models}, hasDriver: true}
}

// TestVerdictsOfTools: what Helm, Flux and Argo CD say about a ModelReplica at once, and when its state has lasted.
func TestVerdictsOfTools(t *testing.T) {
	for name, c := range map[string]struct {
		change       func(*replicaState)
		first, later gitopstest.Verdict
	}{
		"an empty pool":          {func(*replicaState) {}, gitopstest.Current, gitopstest.Current},
		"it had all peers":       {func(s *replicaState) { s.hasDriver, s.noPeerNodes = false, true }, gitopstest.Current, gitopstest.Current},
		"a claim is not bound":   {func(s *replicaState) { s.plan.pending = []string{"default"} }, gitopstest.InProgress, gitopstest.InProgress},
		"no mirror has answered": {func(s *replicaState) { clear(s.region.models) }, gitopstest.InProgress, gitopstest.InProgress},
		"no node has the driver": {func(s *replicaState) { s.hasDriver = false }, gitopstest.InProgress, gitopstest.Failed},
		"a namespace is missing": {func(s *replicaState) { s.plan.problems = []string{"create it"} }, gitopstest.InProgress, gitopstest.Failed},
		"being deleted":          {func(s *replicaState) { s.replica.DeletionTimestamp = new(metav1.Now()) }, gitopstest.Terminating, gitopstest.Terminating},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := inEmptyPool()
				c.change(s)
				for _, want := range []gitopstest.Verdict{c.first, c.later} {
					s.updateStatus()
					if got := gitopstest.JudgeTyped(t, shoalv1alpha1.GroupVersion().WithKind("ModelReplica"), s.replica); got != want {
						t.Errorf("%s, want %s: %+v", got, want, s.replica.Status.Conditions)
					}
					if want != c.later && s.recheckAfter(nil, 0) == 0 {
						t.Error("nothing makes the member look at it again")
					}
					time.Sleep(conditions.ClusterPatience)
				}
			})
		})
	}
}

// TestOnlyNodesWithoutPeersNeedAction: a pool without nodes needs nobody, but nodes that cannot preload do.
func TestOnlyNodesWithoutPeersNeedAction(t *testing.T) {
	for want, candidates := range map[string][]string{"NoNodes": nil, "NoPeer": {"gpu-1"}} {
		s := inEmptyPool()
		s.candidates = candidates
		s.updateStatus()
		c := apimeta.FindStatusCondition(s.replica.Status.Conditions, shoalv1alpha1.ConditionPreloaded)
		if c.Reason != want || conditions.NeedsAction(c.Reason) != (candidates != nil) {
			t.Errorf("with the nodes %v: %+v", candidates, c)
		}
	}
}

func TestPeersScaledToZero(t *testing.T) {
	ready, image := inEmptyPool(), inEmptyPool()
	image.replica.Spec.Volume = v1alpha1.VolumeImage
	ready.updateStatus()
	image.updateStatus()
	worked := []shoalv1alpha1.ModelReplica{*replicaOf(nil), *ready.replica}
	driver := []storagev1.CSINode{{Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: Driver}}}}}
	for name, c := range map[string]struct {
		objects clusterObjects
		want    bool
	}{
		"the last node has gone":       {clusterObjects{replicas: worked}, true},
		"a node has the driver":        {clusterObjects{replicas: worked, drivers: driver}, false},
		"a peer does not start":        {clusterObjects{replicas: worked, peers: map[string]bool{"n": false}}, false},
		"no peer has ever worked":      {clusterObjects{replicas: worked[:1]}, false},
		"image volumes need no driver": {clusterObjects{replicas: []shoalv1alpha1.ModelReplica{*image.replica}}, false},
	} {
		if got := c.objects.peersScaledToZero(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
