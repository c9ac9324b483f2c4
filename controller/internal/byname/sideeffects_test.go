package byname

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
)

const usesModel = "annotations: {shoal.dev/use: 'hf://o/m'}"

// startPod admits a Pod, makes it Ready, and adds what the controller's cache keeps of it.
func (n *team) startPod(metadata, container string) {
	n.t.Helper()
	var pod corev1.Pod
	scheme := runtime.NewScheme()
	text := "{metadata: {" + metadata + "}, spec: {containers: [{name: c, " + container + "}]}, " +
		"status: {phase: Running, conditions: [{type: Ready, status: 'True'}]}}"
	err := errors.Join(yaml.UnmarshalStrict([]byte(text), &pod), corev1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme))
	if err != nil {
		n.t.Fatal(err)
	}
	admission := NewStandby(fake.NewClientBuilder().WithScheme(scheme).Build(), n.cfg)
	if _, err := admission.AdmitPod(n.t.Context(), &pod, n.name); err != nil {
		n.t.Fatal(err)
	}
	pod.CreationTimestamp = metav1.NewTime(n.now)
	if _, _ = podview.Trim(&pod); matters(&pod) {
		n.pods = append(n.pods, pod)
	}
}

// wantWarned checks which Pods get a warning, and that each warning has the words.
func (n *team) wantWarned(pods, words string) {
	n.t.Helper()
	var got []string
	for _, note := range plan(&n.cfg, n.namespace, n.now).notes {
		if got = append(got, note.pod.Name); note.reason != reasonWarning || !strings.Contains(note.message, words) {
			n.t.Errorf("%s: %s: %s", note.pod.Name, note.reason, note.message)
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != pods {
		n.t.Errorf("%q are warned, want %q", got, pods)
	}
}

func TestWarningsOfAdmissionBecomeEvents(t *testing.T) {
	n := newTeam(t)
	n.startPod("name: a, "+usesModel, "image: ollama/ollama")
	n.startPod("name: copy, annotations: {shoal.dev/use: 'hf://o/m', shoal.dev/warnings: old}", "")
	n.wantWarned("a", "container c runs Ollama")
	n.now = n.now.Add(repeatAfter)
	n.wantWarned("", "")
	n.pods[0].Status.Conditions = nil
	n.wantWarned("a", "container c runs Ollama")
}

func TestPartlyAnnotatedGroups(t *testing.T) {
	const (
		lws    = "leaderworkerset.sigs.k8s.io/name: s, leaderworkerset.sigs.k8s.io/group-index: "
		hash   = "'0', leaderworkerset.sigs.k8s.io/template-revision-hash: "
		ray    = "ray.io/cluster: r, ray.io/node-type: "
		dynamo = "nvidia.com/dynamo-graph-deployment-name: d, nvidia.com/dynamo-component-type: "
		gpu    = "resources: {requests: {nvidia.com/gpu: 1}}"
	)
	for name, c := range map[string]struct{ a, b, metadata, container, warned string }{
		"a worker":              {a: lws + "'0'", b: lws + "'0'", warned: "a b"},
		"an annotated worker":   {a: lws + "'0'", b: lws + "'0'", metadata: usesModel},
		"a worker that ends":    {a: lws + "'0'", b: lws + "'0'", metadata: "deletionTimestamp: '2001-01-01T00:00:00Z'"},
		"a rolling update":      {a: lws + "'1'", b: lws + "'0'"},
		"one revision":          {a: lws + hash + "x", b: lws + hash + "x", warned: "a b"},
		"an old worker":         {a: lws + hash + "x", b: lws + hash + "w"},
		"Ray's worker":          {a: ray + "head", b: ray + "worker", warned: "a b"},
		"Ray's head":            {a: ray + "worker", b: ray + "head"},
		"Ray's head with a GPU": {a: ray + "worker", b: ray + "head", container: gpu, warned: "a b"},
		"Dynamo's frontend":     {a: dynamo + "worker", b: dynamo + "frontend", warned: "a b"},
		"Dynamo's planner":      {a: dynamo + "worker", b: dynamo + "planner"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTeam(t)
			n.startPod("name: a, labels: {"+c.a+"}, "+usesModel, "")
			n.startPod("name: b, labels: {"+c.b+"}, "+c.metadata, c.container)
			n.wantWarned(c.warned, "the Pod a has the annotation shoal.dev/use, but b does not")
		})
	}
}
