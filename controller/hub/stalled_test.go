package hub

import (
	"errors"
	"strings"
	"testing"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/gitopstest"
)

// delivered returns what is observed of a model that both registries have.
func delivered(in ...observedCluster) observed {
	return observe("yes", succeeded, succeeded).with(func(o *observed) { o.clusters = in })
}

// reporting returns a cluster whose ModelReplica is Ready, except for what these false conditions say.
func reporting(reasonByType map[string]string) observedCluster {
	r := readyReplica(0, 0)
	for kind, reason := range reasonByType {
		apimeta.SetStatusCondition(&r.Status.Conditions, metav1.Condition{
			Type: kind, Status: metav1.ConditionFalse, Reason: reason, Message: "its message", ObservedGeneration: r.Generation,
		})
	}
	return observedCluster{name: "c", chosen: true, hasReplica: true, upToDate: true, replica: r}
}

func preloadedEverywhere() *v1alpha1.ModelDistribution {
	md := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Name: "m", Namespace: "ns", Generation: 7}}
	md.Spec.Targets.Clusters = &v1alpha1.ClusterTargets{AllClusters: true, PreloadConfig: &v1alpha1.PreloadConfig{}}
	return md
}

// TestVerdictsOfTools: what Helm, Flux and Argo CD say about a model that stays in one state for an hour.
func TestVerdictsOfTools(t *testing.T) {
	const refusal, cluster, outage = conditions.RefusalPatience, conditions.ClusterPatience, conditions.OutagePatience
	packs := func(op operationState) observed { return observe("").with(func(o *observed) { o.packing = op }) }
	answers := func(status int) operationState {
		return operationState{Err: &registry.Error{Registry: "a", Status: status, Err: errors.New("no")}, Tries: 1}
	}
	away := func(reason clusters.Reason) observedCluster {
		return observedCluster{name: "away", chosen: true, unreachable: &clusters.Error{Reason: reason, Message: "away"}}
	}
	notReady := func(reason string) observedCluster { return reporting(map[string]string{"Ready": reason}) }
	half := packing.Progress{Done: 50, Total: 100, Revision: "r"}
	for name, c := range map[string]struct {
		o      observed
		change func(*v1alpha1.ModelDistribution)
		want   gitopstest.Verdict
		// After failsAfter, the verdict is Failed, with this reason.
		failsAfter time.Duration
		reason     string
	}{
		"new":                        {o: observe(""), want: gitopstest.InProgress},
		"packing":                    {o: packs(operationState{Running: true, Progress: half}), want: gitopstest.InProgress},
		"packing after a failure":    {o: packs(operationState{Running: true, Progress: half, Err: sourceFails.Err}), want: gitopstest.InProgress},
		"the next try has not ended": {o: packs(operationState{Running: true, Err: sourceFails.Err}), want: gitopstest.InProgress},
		"the source refuses":         {o: packs(sourceFails), failsAfter: refusal, reason: "SourceFailed"},
		"the registry refuses":       {o: packs(answers(403)), failsAfter: refusal, reason: "Failed"},
		"the registry is down":       {o: packs(answers(503)), failsAfter: outage, reason: "Failed"},
		"another model has the tag":  {o: observe("").with(func(o *observed) { o.conflictsWith = "ns/a" }), failsAfter: refusal, reason: "Refused"},
		"a copy is refused":          {o: observe("yes", succeeded, answers(401)), failsAfter: refusal, reason: "Failed"},
		"a copy is throttled":        {o: observe("yes", succeeded, answers(429)), failsAfter: outage, reason: "Failed"},
		"a lost image is packed again": {
			o: observe("yes", imageMissing, imageMissing).with(func(o *observed) { o.packing = running }), want: gitopstest.InProgress,
		},
		"a lost image has lost its source": {
			o: observe("yes", imageMissing, imageMissing).with(func(o *observed) { o.packing = sourceFails }), failsAfter: refusal, reason: "SourceFailed",
		},
		"no cluster matches yet":    {o: delivered(), want: gitopstest.InProgress},
		"a claim is not bound":      {o: delivered(notReady("Waiting")), want: gitopstest.InProgress},
		"it waits for a signature":  {o: delivered(notReady("NotSigned")), want: gitopstest.InProgress},
		"a cluster has no driver":   {o: delivered(notReady("DriverMissing")), failsAfter: cluster, reason: "DriverMissing"},
		"a cluster does not answer": {o: delivered(away(clusters.Unreachable)), failsAfter: outage, reason: "ClusterUnreachable"},
		"and another one refuses":   {o: delivered(away(clusters.Unreachable), away(clusters.Denied)), failsAfter: cluster, reason: "ClusterDenied"},
		"ready":                     {o: delivered(reporting(nil)), want: gitopstest.Current},
		"ready with an empty pool":  {o: delivered(reporting(map[string]string{"Preloaded": "NoNodes"})), want: gitopstest.Current},
		"ready and not healthy":     {o: delivered(reporting(map[string]string{"Healthy": "MirrorFull"})), want: gitopstest.Current},
		"refreshing":                {o: delivered(reporting(nil)).with(func(o *observed) { o.refresh = "1" }), want: gitopstest.InProgress},
		"paused when ready":         {o: delivered(reporting(nil)), change: func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }, want: gitopstest.Current},
		"paused after a failure":    {o: packs(sourceFails), change: func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }, want: gitopstest.Paused},
		"idle": {
			o:      observe("").with(func(o *observed) { o.idle = observedIdle{begun: true, freed: true} }),
			change: func(md *v1alpha1.ModelDistribution) { md.Status.Recorded = &v1alpha1.PackedImage{Revision: "r"} }, want: gitopstest.Current,
		},
		"being deleted": {
			o:      packs(sourceFails).with(func(o *observed) { o.deleting = now }),
			change: func(md *v1alpha1.ModelDistribution) { md.DeletionTimestamp = new(metav1.NewTime(now)) }, want: gitopstest.Terminating,
		},
	} {
		t.Run(name, func(t *testing.T) {
			md := preloadedEverywhere()
			if c.o.packed != "" {
				md.Status.Digest, md.Status.Revision = image, "r"
			}
			if c.change != nil {
				c.change(md)
			}
			expect := func(want gitopstest.Verdict, when string) {
				t.Helper()
				if got := gitopstest.JudgeTyped(t, v1alpha1.GroupVersion().WithKind("ModelDistribution"), md); got != want {
					t.Fatalf("%s: %s, want %s: %+v", when, got, want, md.Status.Conditions)
				}
			}
			for _, age := range []time.Duration{0, refusal - time.Second, refusal, cluster - time.Second, cluster, outage - time.Second, outage, time.Hour} {
				c.o.now = now.Add(age)
				updateStatus(md, c.o, &md.Status)
				switch {
				case c.failsAfter == 0:
					expect(c.want, age.String())
				case age < c.failsAfter:
					expect(gitopstest.InProgress, age.String())
				default:
					expect(gitopstest.Failed, age.String())
				}
			}
			if stalled := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionStalled); c.reason != "" && stalled.Reason != c.reason {
				t.Errorf("the reason is %s, want %s", stalled.Reason, c.reason)
			}
			if md.DeletionTimestamp != nil {
				return
			}
			md.Generation++
			expect(gitopstest.InProgress, "with a new spec")
			md.Status.Digest, md.Status.Revision = image, "r"
			updateStatus(md, delivered(reporting(nil)), &md.Status)
			expect(gitopstest.Current, "in the end")
		})
	}
}

// TestEmptyPoolKeepsItsMessage: it needs no action, and hides no problem of another cluster.
func TestEmptyPoolKeepsItsMessage(t *testing.T) {
	preloaded := func(reason string) observedCluster {
		return reporting(map[string]string{shoalv1alpha1.ConditionPreloaded: reason})
	}
	for want, o := range map[string]observed{
		conditions.ReasonNoNodes:     delivered(preloaded(conditions.ReasonNoNodes)),
		conditions.ReasonTooFewNodes: delivered(preloaded(conditions.ReasonTooFewNodes)),
		"PeersDown":                  delivered(preloaded(conditions.ReasonNoNodes), preloaded("PeersDown")),
	} {
		md := preloadedEverywhere()
		updateStatus(md, o, &md.Status)
		c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPreloaded)
		if c.Reason != want || !strings.Contains(c.Message, "cluster c: its message") || conditions.NeedsAction(c.Reason) != (want == "PeersDown") {
			t.Errorf("want %s: %+v", want, c)
		}
	}
}
