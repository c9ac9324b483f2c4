package member

import (
	gocmp "cmp"
	"errors"
	"strings"
	"testing"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/tracker/wire"
)

// replicaImage is the digest of the image in replicaOf.
const replicaImage = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"

func replicaOf(preload *v1alpha1.PreloadConfig) *shoalv1alpha1.ModelReplica {
	return &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: "default.m", Generation: 3},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			Reference: "reg.example.com/ns/m@" + replicaImage, Volume: v1alpha1.VolumeCSI, ClaimName: "m", Bytes: 100,
			Namespaces: []v1alpha1.NamespaceName{"default"}, PreloadConfig: preload,
		},
	}
}

func TestUpdateStatus(t *testing.T) {
	three := int32(3)
	memory, disk, count := &v1alpha1.PreloadConfig{Tier: v1alpha1.TierMemory}, &v1alpha1.PreloadConfig{}, &v1alpha1.PreloadConfig{NodeCount: &three}
	down := errors.New("down")
	at := time.Date(2026, 12, 31, 23, 58, 30, 0, time.UTC)
	slow := []wire.NodeNote{{Node: "a", Message: "Pods wait for the CPU"}}
	for name, tc := range map[string]struct {
		preload *v1alpha1.PreloadConfig
		status  wire.ModelStatus // whose MirrorState is Ready if it is empty
		tracker error
		change  func(*replicaState)
		// Conditions, as STATUS REASON. Without ready, it is "True Done", without preloaded, "True NoneWanted".
		ready, preloaded string
		message          string // part of Ready's, or of Preloaded's if ready is empty
	}{
		"nothing is preloaded": {},
		"no node is chosen":    {preload: disk, preloaded: "False NoNodes"},
		"on disk is enough":    {preload: disk, status: wire.ModelStatus{Wanted: 1, OnDisk: 1}, preloaded: "True Done"},
		"on disk is not in memory, and Pods can use it": {
			preload: memory, status: wire.ModelStatus{Wanted: 1, OnDisk: 1}, preloaded: "False InProgress",
		},
		"in memory": {preload: memory, status: wire.ModelStatus{Wanted: 1, OnDisk: 1, InMemory: 1}, preloaded: "True Done"},
		"some nodes are still fetching it": {
			preload: disk, status: wire.ModelStatus{Wanted: 3, OnDisk: 1, Throttled: 1, ThrottledNodes: slow, ReadyAt: at}, preloaded: "False InProgress",
			message: "1 of 3 nodes hold it, the last one is expected at about 23:59 UTC on December 31. 1 node fetches it slowly, because Pods there need CPU, disk or memory. a: Pods wait for the CPU",
		},
		"a node fails, and Pods can use it": {
			preload: disk, status: wire.ModelStatus{Wanted: 2, OnDisk: 1, Failed: 1, Failures: []wire.NodeNote{{Node: "b", Message: "no room"}}},
			preloaded: "False Failed", message: "b: no room",
		},
		"fewer nodes than nodeCount": {
			preload: count, status: wire.ModelStatus{Wanted: 2, OnDisk: 2}, preloaded: "False TooFewNodes", message: "2 nodes hold it, and preloadConfig.nodeCount is 3",
		},
		"paused, and no node has it": {
			preload: disk, preloaded: "False Paused", change: func(s *replicaState) { s.replica.Spec.Paused = true },
		},
		"the nodes have not reported yet": {
			preload: disk, status: wire.ModelStatus{Wanted: 1}, preloaded: "True Done",
			change: func(s *replicaState) {
				s.region.settled = false
				s.setCondition(shoalv1alpha1.ConditionPreloaded, metav1.ConditionTrue, "Done", "")
			},
		},
		"the status of another image": {
			preload: disk, ready: "Unknown Waiting", preloaded: "Unknown Waiting",
			change: func(s *replicaState) {
				s.region.models[s.replica.Name] = wire.ModelStatus{Reference: "old", MirrorState: "Ready", Wanted: 1, OnDisk: 1}
			},
		},
		"a namespace is missing": {
			ready: "False Failed", message: "create it",
			change: func(s *replicaState) { s.plan.problems = []string{"this cluster has no namespace x: create it"} },
		},
		"a claim is not bound": {
			ready: "False Waiting", message: "not bound yet in default",
			change: func(s *replicaState) { s.plan.pending = []string{"default"} },
		},
		"no node has the driver": {
			ready: "False DriverMissing", message: "DaemonSet shoal-peer",
			change: func(s *replicaState) { s.hasDriver = false },
		},
		"the peers are restarting": {
			change: func(s *replicaState) {
				s.hasDriver, s.driverRestarts = false, true
				s.setCondition(shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "Done", "")
			},
		},
		"the registry refuses the mirror": {status: wire.ModelStatus{MirrorState: "Failed", MirrorError: "give a pullSecret"}, ready: "False Failed", message: "give a pullSecret"},
		"no mirror has reported":          {status: wire.ModelStatus{MirrorState: "none"}, ready: "Unknown Waiting", message: "check that the region's mirror runs"},
		"no mirror has reported since a restart of the tracker": {
			status: wire.ModelStatus{MirrorState: "none"},
			change: func(s *replicaState) {
				s.setCondition(shoalv1alpha1.ConditionImageReadable, metav1.ConditionTrue, "Done", "")
			},
		},
		"the Secret for pulling is missing": {
			ready: "False SecretUnusable", message: "no Secret",
			change: func(s *replicaState) { s.loginErr = errors.New("no Secret") },
		},
		"the tracker has never answered": {preload: disk, tracker: down, ready: "Unknown Waiting", preloaded: "Unknown TrackerUnreachable", message: "down"},
		"the tracker no longer answers": {
			preload: disk, tracker: down, preloaded: "True Done",
			change: func(s *replicaState) {
				s.setCondition(shoalv1alpha1.ConditionImageReadable, metav1.ConditionTrue, "Done", "")
				s.setCondition(shoalv1alpha1.ConditionPreloaded, metav1.ConditionTrue, "Done", "")
			},
		},
		"deleted, and in use": {
			ready: "False InUse", message: "default/a, default/b, default/c, and 1 more",
			change: func(s *replicaState) {
				s.replica.DeletionTimestamp = new(metav1.Now())
				s.users = []string{"default/d", "default/a", "default/b", "default/c"}
			},
		},
	} {
		r := replicaOf(tc.preload)
		tc.status.Reference, tc.status.MirrorState = r.Spec.Reference, gocmp.Or(tc.status.MirrorState, "Ready")
		known := &regionState{err: tc.tracker, settled: true, models: map[string]wire.ModelStatus{r.Name: tc.status}}
		s := &replicaState{replica: r, region: known, hasDriver: true}
		if tc.change != nil {
			tc.change(s)
		}
		s.updateStatus()
		kindWithMessage := shoalv1alpha1.ConditionPreloaded
		if tc.ready != "" {
			kindWithMessage = shoalv1alpha1.ConditionReady
		}
		for kind, want := range map[string]string{
			shoalv1alpha1.ConditionReady: gocmp.Or(tc.ready, "True Done"), shoalv1alpha1.ConditionPreloaded: gocmp.Or(tc.preloaded, "True NoneWanted"),
		} {
			c := apimeta.FindStatusCondition(r.Status.Conditions, kind)
			if got := string(c.Status) + " " + c.Reason; got != want || kind == kindWithMessage && !strings.Contains(c.Message, tc.message) {
				t.Errorf("%s: %s is %s (%s), want %s (%s)", name, kind, got, c.Message, want, tc.message)
			}
		}
		if r.Status.ObservedGeneration != 3 {
			t.Errorf("%s: the generation is %d", name, r.Status.ObservedGeneration)
		}
	}
}
