package member

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

// podRecorder drops repetitions as the recorder of client-go does: without a look at the message.
type podRecorder struct {
	seen  map[string]bool
	lines []string
}

func (r *podRecorder) Eventf(regarding, _ runtime.Object, eventType, reason, action, note string, args ...any) {
	start := fmt.Sprint(regarding.(*corev1.Pod).Name, " ", eventType, " ", reason, " ")
	if r.seen[start+action] {
		note, args = "(repeated)", nil
	}
	r.seen[start+action], r.lines = true, append(r.lines, start+fmt.Sprintf(note, args...))
}

func TestWaitEvents(t *testing.T) {
	r := replicaOf(&v1alpha1.PreloadConfig{})
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: r.Spec.ClaimName}}
	inline := corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: Driver}}
	pod := func(name, node string, v corev1.VolumeSource, conditions ...corev1.PodCondition) corev1.Pod {
		return corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)},
			Spec:       corev1.PodSpec{NodeName: node, Volumes: []corev1.Volume{{VolumeSource: v}}},
			Status:     corev1.PodStatus{Conditions: conditions},
		}
	}
	objects := &clusterObjects{
		replicas: []shoalv1alpha1.ModelReplica{*r},
		volumes:  map[types.UID]volumes{r.UID: {pvcs: map[string]*corev1.PersistentVolumeClaim{"ns": {}}}},
		starting: []corev1.Pod{
			pod("p", "a", claim), pod("q", "a", claim), pod("far", "b", claim), pod("i", "a", inline), pod("j", "a", inline),
			pod("mounted", "a", claim, corev1.PodCondition{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionTrue}),
		},
	}
	blocked := func(model, reason, message string, pods ...string) map[string][]obstacle {
		return map[string][]obstacle{model: {{stuck.Cause{Reason: reason, Message: message}, "a", pods}}}
	}
	both := func(event string) []string { return []string{"p " + event, "q " + event} }
	recorder := &podRecorder{seen: map[string]bool{}}
	e := podEvents{events: recorder}
	for _, step := range []struct {
		name      string
		wait      wire.Wait // of node a
		obstacles map[string][]obstacle
		want      []string
	}{
		{name: "progress", wait: wire.Wait{Model: r.Name, Message: "5 %"}, want: both("Normal ModelDownloading 5 %")},
		{name: "no news", wait: wire.Wait{Model: r.Name, Message: "5 %"}},
		{name: "more progress", wait: wire.Wait{Model: r.Name, Message: "9 %"}, want: both("Normal ModelDownloading 9 %")},
		{name: "the end", wait: wire.Wait{Model: r.Name, Arrived: true, Message: "here"}, want: both("Normal ModelArrived here")},
		{name: "an inline volume", wait: wire.Wait{Pod: "ns/i", Message: "5 %"}, want: []string{"i Normal ModelDownloading 5 %"}},
		{name: "a cause", obstacles: blocked(r.Name, stuck.NoRoom, "full", "ns/p"), want: both("Warning NoRoom full")},
		{name: "the same cause in other words", obstacles: blocked(r.Name, stuck.NoRoom, "fuller", "ns/p")},
		{name: "a cause of an inline volume", obstacles: blocked("", stuck.NoRoom, "full", "ns/j"), want: []string{"j Warning NoRoom full"}},
		{name: "a stuck preload", obstacles: blocked(r.Name, stuck.Unreachable, "down")},
		{name: "damage under a running Pod", obstacles: blocked(r.Name, stuck.FilesDamaged, "cut", "ns/running")},
	} {
		recorder.lines = nil
		unfinished := e.recordWaiting(objects, step.obstacles, map[string][]wire.Wait{"a": {step.wait}})
		if unfinished || !slices.Equal(recorder.lines, step.want) {
			t.Errorf("%s: %q, want %q", step.name, recorder.lines, step.want)
		}
	}

	objects.starting, recorder.lines = nil, nil
	for k := range maxWaitEvents + 1 {
		objects.starting = append(objects.starting, pod(fmt.Sprint("many-", k), "a", claim))
	}
	waits := map[string][]wire.Wait{"a": {{Model: r.Name, Message: "5 %"}}}
	first, second := e.recordWaiting(objects, nil, waits), e.recordWaiting(objects, nil, waits)
	if !first || second || len(recorder.lines) != maxWaitEvents+1 {
		t.Errorf("%d Events for many Pods, and unfinished is %t and %t", len(recorder.lines), first, second)
	}
}
