package lostmirror

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPlan(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) metav1.Time { return metav1.NewTime(now.Add(-d)) }
	type change func(*mirror)
	ready := func(status corev1.ConditionStatus) change {
		return func(m *mirror) {
			m.node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status}}
		}
	}
	mounts := func(claim string) change {
		return func(m *mirror) {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			m.pod.Spec.Volumes = []corev1.Volume{{Name: "models", VolumeSource: source}}
		}
	}
	claim := func(age time.Duration) change {
		return func(m *mirror) {
			mounts("models-shoal-mirror-0")(m)
			m.claim = &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
				Name: "models-shoal-mirror-0", CreationTimestamp: ago(age), Annotations: map[string]string{provisionerAnnotation: "disks"},
			}}
		}
	}
	pending := func(age time.Duration) change {
		return func(m *mirror) {
			m.node, m.pod.Spec.NodeName, m.pod.CreationTimestamp = nil, "", ago(age)
			m.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Reason: corev1.PodReasonUnschedulable}}
		}
	}
	lost := ready(corev1.ConditionUnknown)
	evicted := func(m *mirror) { m.pod.DeletionTimestamp = new(ago(0)) }
	removed := func(m *mirror) { m.node = nil }
	static := func(m *mirror) { m.claim.Annotations = nil }
	unseen := func(m *mirror) { m.pod.Status.Conditions = nil }

	for name, tt := range map[string]struct {
		changes     []change
		why         string
		deleteClaim bool
	}{
		"running":                       {},
		"ending on a ready node":        {changes: []change{evicted, claim(time.Hour)}},
		"lost node, still tolerated":    {changes: []change{lost, claim(time.Hour)}},
		"lost node":                     {changes: []change{lost, evicted}, why: "its node a is lost"},
		"node that is not ready":        {changes: []change{ready(corev1.ConditionFalse), evicted}, why: "is lost"},
		"removed node":                  {changes: []change{removed}, why: "is lost"},
		"lost node with a volume":       {changes: []change{lost, evicted, claim(time.Hour)}, why: "is lost", deleteClaim: true},
		"lost node, static volume":      {changes: []change{lost, evicted, claim(time.Hour), static}, why: "models-shoal-mirror-0 stays"},
		"no node, no volume":            {changes: []change{pending(time.Minute)}},
		"no node, old volume":           {changes: []change{pending(time.Minute), claim(time.Hour)}, why: "no node can run it", deleteClaim: true},
		"no node for a moment":          {changes: []change{pending(time.Second), claim(time.Hour)}},
		"no node, new volume":           {changes: []change{pending(time.Hour), claim(time.Hour + time.Second)}},
		"no node, static volume":        {changes: []change{pending(time.Minute), claim(time.Hour), static}},
		"no scheduler":                  {changes: []change{pending(time.Minute), claim(time.Hour), unseen}},
		"claim is gone":                 {changes: []change{pending(time.Second), mounts("models-shoal-mirror-0")}, why: "claim is gone"},
		"claim is not the mirror's own": {changes: []change{pending(time.Minute), mounts("other")}},
	} {
		t.Run(name, func(t *testing.T) {
			m := mirror{
				pod:  &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "shoal-mirror-0"}, Spec: corev1.PodSpec{NodeName: "a"}},
				node: &corev1.Node{},
			}
			ready(corev1.ConditionTrue)(&m)
			for _, apply := range tt.changes {
				apply(&m)
			}
			got := plan(m, now)
			if (got.why == "") != (tt.why == "") || !strings.Contains(got.why, tt.why) || got.deleteClaim != tt.deleteClaim {
				t.Errorf("got %+v, want the reason %q and deleteClaim %t", got, tt.why, tt.deleteClaim)
			}
		})
	}
}
