package scheduling

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/devices"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestRequests(t *testing.T) {
	const gpu, label = "nvidia.com/gpu", "m.default" + labelSuffix
	var nodes []corev1.Node
	for _, name := range []string{"a", "b", "c"} {
		n := corev1.Node{Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{gpu: resource.MustParse("2"), corev1.ResourcePods: resource.MustParse("9")}}}
		n.Name, n.Labels = name, map[string]string{"name": name}
		nodes = append(nodes, n)
	}
	pods := func(count int, selector map[string]string) (all []*corev1.Pod) {
		for range count {
			p := &corev1.Pod{Spec: corev1.PodSpec{
				NodeSelector: selector,
				Containers:   []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{gpu: resource.MustParse("1")}}}},
				Volumes:      []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "m"}}}},
			}}
			p.Namespace = "default"
			require(p, p.Namespace)
			all = append(all, p)
		}
		return all
	}
	failedOn := func(node, mirror string) wire.ModelStatus {
		return wire.ModelStatus{MirrorState: mirror, FailedRequests: []wire.NodeNote{{Node: node}}}
	}
	for _, c := range []struct {
		name, holder, before, noPeer string
		waiting                      []*corev1.Pod
		status                       wire.ModelStatus
		paused                       bool
		want                         string
	}{
		{name: "no Pods", before: "a", want: "[]"},
		{name: "Pods share a node", waiting: pods(2, nil), want: "[a]"},
		{name: "as many nodes as they need", waiting: pods(3, nil), want: "[a b]"},
		{name: "their own rules", waiting: pods(1, map[string]string{"name": "c"}), want: "[c]"},
		{name: "they fit nowhere", waiting: pods(1, map[string]string{"name": "d"}), want: "[]"},
		{name: "a holder has room", holder: "c", waiting: pods(2, nil), want: "[]"},
		{name: "the holder is full", holder: "c", waiting: pods(3, nil), want: "[a]"},
		{name: "a download stays", before: "b", waiting: pods(1, nil), want: "[b]"},
		{name: "a node without a peer", noPeer: "a", waiting: pods(1, nil), want: "[b]"},
		{name: "a node fails", before: "a", status: failedOn("a", "Ready"), waiting: pods(1, nil), want: "[b]"},
		{name: "the mirror fails", before: "a", status: failedOn("a", "Failed"), waiting: pods(1, nil), want: "[a]"},
		{name: "a preload runs", status: wire.ModelStatus{Wanted: 1}, waiting: pods(1, nil), want: "[]"},
		{name: "the preload has failed", status: wire.ModelStatus{Wanted: 1, Failed: 1}, waiting: pods(1, nil), want: "[a]"},
		{name: "paused", paused: true, waiting: pods(1, nil), want: "[]"},
	} {
		need := downloadNeed{
			required: map[string][]string{label: {"m"}}, has: map[string]map[string]bool{"m": {c.holder: true}},
			models: map[string]wire.ModelStatus{"m": c.status}, fetchable: map[string]bool{"m": !c.paused},
			hasPeer: map[string]bool{"a": true, "b": true, "c": true},
		}
		delete(need.hasPeer, c.noPeer)
		r := requests{current: map[download]bool{{"m", c.before}: true}}
		r.update(t.Context(), need, c.waiting, newChooser(nodes, nil), time.Unix(1, 0))
		if got := fmt.Sprint(r.byModel(nil)["m"]); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestOlderPodTakesNoNodeThatDownloads(t *testing.T) {
	older, younger := waitingPod(t, "older", ""), waitingPod(t, "younger", "")
	older.Namespace, older.Spec.Affinity = "other", nil
	require(older, older.Namespace)
	nodes := []corev1.Node{gpuNode("a1"), gpuNode("a2")}
	for i := range nodes {
		nodes[i].Status.Allocatable["nvidia.com/gpu"] = resource.MustParse("1")
	}
	need := downloadNeed{
		required:  map[string][]string{requiredLabel(older): {"late"}, requiredLabel(younger): {"early"}},
		fetchable: map[string]bool{"early": true, "late": true}, hasPeer: map[string]bool{"a1": true, "a2": true},
	}
	var r requests
	r.update(t.Context(), need, []*corev1.Pod{younger}, newChooser(nodes, nil), time.Unix(1, 0))
	for _, need.kept = range []map[string]bool{{"a1": true}, {"a1": true, "a2": true}} {
		r.update(t.Context(), need, []*corev1.Pod{older, younger}, newChooser(nodes, nil), time.Unix(2, 0))
		if got := fmt.Sprint(r.byModel(nil)); got != "map[early:[a1] late:[a2]]" {
			t.Errorf("with keepers on %v, the downloads are %s", need.kept, got)
		}
	}
}

// forbiddenLists is a cache that has lost its rights.
type forbiddenLists struct {
	client.Reader
	tries int
}

func (f *forbiddenLists) List(context.Context, client.ObjectList, ...client.ListOption) error {
	f.tries++
	return errors.New("forbidden")
}

func TestPodsGetNodesWhileDevicesCannotBeRead(t *testing.T) {
	kinds, cache := meta.NewDefaultRESTMapper(nil), &forbiddenLists{}
	kinds.Add(resourcev1.SchemeGroupVersion.WithKind("ResourceSlice"), meta.RESTScopeRoot)
	cluster, err := devices.NewCluster(cache, kinds)
	if err != nil {
		t.Fatal(err)
	}
	need := downloadNeed{required: map[string][]string{"m.default" + labelSuffix: {"m"}}}
	volumes := &modelVolumes{claims: map[client.ObjectKey]string{{Namespace: "default", Name: "m"}: "m"}}
	pods := []corev1.Pod{*waitingPod(t, "a", ""), *waitingPod(t, "b", "")}
	due, err := (&Controller{devices: cluster}).duePods(t.Context(), &need, volumes, pods)
	if len(due) != 2 || cache.tries != 1 || err != nil {
		t.Errorf("%d Pods are served after %d tries, want 2 after 1: %v", len(due), cache.tries, err)
	}
}
