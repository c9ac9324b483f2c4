package member

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestObstacles(t *testing.T) {
	now, replica := time.Unix(1_700_000_000, 0), replicaOf(&v1alpha1.PreloadConfig{})
	reported := func(reason string) []wire.Problem {
		return []wire.Problem{{Reason: reason, Message: "cause, remedy", Model: replica.Name, Pods: "ns/p"}}
	}
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: replica.Spec.ClaimName}}
	image := corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: replica.Spec.Reference}}
	pod := func(namespace, node string, age time.Duration, v corev1.VolumeSource, waits corev1.ContainerStateWaiting) []corev1.Pod {
		return []corev1.Pod{{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "p", CreationTimestamp: metav1.NewTime(now.Add(-age))},
			Spec:       corev1.PodSpec{NodeName: node, Volumes: []corev1.Volume{{VolumeSource: v}}},
			Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Waiting: &waits}}}},
		}}
	}
	creating := corev1.ContainerStateWaiting{Reason: "ContainerCreating"}
	pulling := func(image string) corev1.ContainerStateWaiting {
		return corev1.ContainerStateWaiting{Reason: "ImagePullBackOff", Message: fmt.Sprintf("Back-off pulling image %q", image)}
	}
	const well = "Done Done Done"
	for _, c := range []struct {
		name     string
		problems []wire.Problem // of node a
		failures []wire.NodeNote
		starting []corev1.Pod
		stale    []string
		want     string // the reasons of Ready, Healthy and Preloaded
		says     string // in one of their messages
		series   string
	}{
		{name: "nothing", want: well},
		{name: "a problem of the node itself", problems: []wire.Problem{{Reason: "ContainerdConfig"}}, want: well},
		{name: "a full disk", problems: reported(stuck.NoRoom), want: "Done PodsStuck Done", says: "node a: cause, remedy", series: "NoRoom a"},
		{name: "a reason of a later release", problems: reported("New"), want: "Done PodsStuck Done", says: "node a: cause, remedy", series: "New a"},
		{name: "wrong bytes", problems: reported(stuck.ImageDamaged), want: "ImageDamaged PodsStuck Done", series: "ImageDamaged a"},
		{name: "a cut file", problems: reported(stuck.FilesDamaged), want: "Done FilesDamaged Done", series: "FilesDamaged a"},
		{
			name: "wrong bytes for a preload", failures: []wire.NodeNote{{Node: "a", Reason: stuck.ImageDamaged, Message: "cause, remedy"}},
			want: "ImageDamaged Done Failed", says: "a: cause, remedy", series: "ImageDamaged a",
		},
		{name: "a label without the model", stale: []string{"a"}, want: "Done StaleLabel Done", says: "land on a"},
		{name: "a Pod on a node with a peer", starting: pod("ns", "a", time.Hour, claim, creating), want: well},
		{name: "a new Pod without a peer", starting: pod("ns", "bare", time.Second, claim, creating), want: well},
		{name: "a claim of the same name elsewhere", starting: pod("other", "bare", time.Hour, claim, creating), want: well},
		{name: "a Pod that has its volumes", starting: pod("ns", "bare", time.Hour, claim, pulling("app")), want: well},
		{name: "no peer", starting: pod("ns", "bare", time.Minute, claim, creating), want: "Done PodsStuck Done", says: "ns/p", series: "NoPeer bare"},
		{name: "a peer that is not ready", starting: pod("ns", "down", time.Minute, claim, creating), want: "Done PodsStuck Done", series: "NoPeer down"},
		{name: "the Pod's own image", starting: pod("ns", "a", time.Minute, image, pulling("app")), want: well},
		{name: "an image volume", starting: pod("ns", "a", time.Minute, image, pulling(replica.Spec.Reference)), want: "Done PodsStuck Done", series: "PullFailed a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := replica.DeepCopy()
			if len(c.starting) > 0 && c.starting[0].Spec.Volumes[0].Image != nil {
				r.Spec.Volume = v1alpha1.VolumeImage
			}
			objects := &clusterObjects{
				replicas: []shoalv1alpha1.ModelReplica{*r}, starting: c.starting, peers: map[string]bool{"a": true, "down": false},
				volumes: map[types.UID]volumes{r.UID: {pvcs: map[string]*corev1.PersistentVolumeClaim{"ns": {}}}},
			}
			for _, name := range []string{"a", "bare", "down"} {
				objects.nodes = append(objects.nodes, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
				if name != "bare" {
					objects.drivers = append(objects.drivers, storagev1.CSINode{
						ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: Driver}}},
					})
				}
			}
			model := wire.ModelStatus{
				Reference: r.Spec.Reference, MirrorState: "Ready", Wanted: 1, OnDisk: 1, Failed: int32(len(c.failures)), Failures: c.failures,
			}
			s := &replicaState{replica: r, hasDriver: true, region: &regionState{
				settled: true, models: map[string]wire.ModelStatus{r.Name: model},
				problems: map[string][]wire.Problem{"a": c.problems}, staleLabels: map[string][]string{r.Name: c.stale},
			}}
			found, _ := findObstacles(objects, []*replicaState{s}, s.region, now)
			s.stuck = found[r.Name]
			s.updateStatus()
			var reasons, messages []string
			for _, kind := range []string{"Ready", "Healthy", "Preloaded"} {
				condition := apimeta.FindStatusCondition(r.Status.Conditions, kind)
				reasons, messages = append(reasons, condition.Reason), append(messages, condition.Message)
			}
			if strings.Join(reasons, " ") != c.want || !strings.Contains(strings.Join(messages, "\n"), c.says) {
				t.Errorf("got %v %q, want %s and %q", reasons, messages, c.want, c.says)
			}
			if got := seriesOf(t, found); got != c.series {
				t.Errorf("the metric has %q, want %q", got, c.series)
			}
		})
	}
}

// seriesOf returns the reason and the node of each series.
func seriesOf(t *testing.T, found map[string][]obstacle) string {
	metric, registry := newObstacleMetric(), prometheus.NewPedanticRegistry()
	metric.set(found)
	registry.MustRegister(metric)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var words []string
	for _, f := range families {
		for _, m := range f.GetMetric() {
			words = append(words, m.GetLabel()[1].GetValue(), m.GetLabel()[3].GetValue())
		}
	}
	return strings.Join(words, " ")
}

// Each running Pod hears once of damaged files, however many there are. A node cannot name the Pods of another one.
func TestPodEvents(t *testing.T) {
	pods := fake.NewClientBuilder()
	damage := obstacle{Cause: stuck.Cause{Reason: stuck.FilesDamaged, Message: "cut"}, node: "a"}
	for k := range maxPodEvents + 2 {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: fmt.Sprint("p", k)}, Spec: corev1.PodSpec{NodeName: "a"}}
		if k == 0 {
			p.Spec.NodeName = "other"
		}
		pods, damage.pods = pods.WithObjects(p), append(damage.pods, "ns/"+p.Name)
	}
	recorder := events.NewFakeRecorder(100)
	e := podEvents{events: recorder, pods: pods.Build(), log: slog.New(slog.DiscardHandler)}
	var unfinished []bool
	for range 3 {
		unfinished = append(unfinished, e.record(t.Context(), map[string][]obstacle{"m": {damage}}))
	}
	if got := fmt.Sprint(unfinished); got != "[true false false]" || len(recorder.Events) != maxPodEvents+1 {
		t.Errorf("%d Events, and unfinished is %s", len(recorder.Events), got)
	}
}

// A new tracker says nothing about nodes without problems, so those of its predecessor must not stay.
func TestProblemsEndWithTheTracker(t *testing.T) {
	w := newRegionWatcher(nil, slog.New(slog.DiscardHandler))
	w.recordReply(wire.StatusReply{Epoch: "1", Nodes: []wire.NodeProblems{{Node: "a", Problems: []wire.Problem{{Reason: stuck.NoRoom}}}}})
	for _, c := range []struct {
		epoch string
		want  int
	}{{"1", 1}, {"2", 0}} {
		if w.recordReply(wire.StatusReply{Epoch: c.epoch}); len(w.state().problems) != c.want {
			t.Errorf("after a reply of tracker %s: %v", c.epoch, w.state().problems)
		}
	}
}

func TestPodEventByUID(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}, Spec: corev1.PodSpec{NodeName: "a"}}
	nodeOf := func(o client.Object) []string { return []string{o.(*corev1.Pod).Spec.NodeName} }
	pods := fake.NewClientBuilder().WithObjects(pod).WithIndex(pod, "spec.nodeName", nodeOf).Build()
	for event, want := range map[podEvent]int{{pod: "u", node: "a"}: 1, {pod: "u", node: "b"}: 0, {pod: "x", node: "a"}: 0} {
		recorder := events.NewFakeRecorder(1)
		e := podEvents{events: recorder, apiServer: pods}
		event.reason = stuck.NotShown
		if !e.send(t.Context(), event) || len(recorder.Events) != want {
			t.Errorf("%v: %d Events", event, len(recorder.Events))
		}
	}
}
