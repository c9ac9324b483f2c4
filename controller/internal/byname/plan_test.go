package byname

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// team is a namespace in which plans are carried out.
type team struct {
	namespace

	t   *testing.T
	cfg Config
	now time.Time
}

func newTeam(t *testing.T) *team {
	allowed := Policy{Namespaces: []string{"team"}, Models: []string{"hf://*"}, MaxModels: 3, MaxBytes: 100, IdleTime: time.Hour}
	return &team{namespace{name: "team"}, t, Config{Policy: allowed, Cluster: "hub"}, time.Unix(1e9, 0)}
}

// admit adds a Pod for each annotation.
func (n *team) admit(annotations ...string) {
	n.t.Helper()
	for _, text := range annotations {
		pod := corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodPending}}
		pod.Name, pod.Annotations = fmt.Sprint("p", len(n.pods)), map[string]string{modeluse.Annotation: text}
		models, err := modeluse.Parse(text)
		if _, errInject := modeluse.Inject(&pod.Spec, models); err != nil || errInject != nil {
			n.t.Fatal(err, errInject)
		}
		n.pods = append(n.pods, pod)
	}
}

// settle carries out plans until nothing is left to do. It then checks the number of models, and the Pods' notes.
func (n *team) settle(after time.Duration, models int, words ...string) {
	n.t.Helper()
	n.now = n.now.Add(after)
	for range 5 {
		todo := plan(&n.cfg, n.namespace, n.now)
		for _, c := range todo.change {
			*c.from = *c.to
		}
		for _, md := range todo.remove {
			n.models = slices.DeleteFunc(n.models, func(o v1alpha1.ModelDistribution) bool { return o.Name == md.Name })
		}
		for _, md := range todo.create {
			n.models = append(n.models, *md)
		}
		if len(todo.change)+len(todo.remove)+len(todo.create) > 0 {
			continue
		}
		var notes strings.Builder
		for _, note := range todo.notes {
			fmt.Fprintln(&notes, note.pod.Name, note.reason, note.message)
		}
		if len(n.models) != models || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(notes.String(), w) }) {
			n.t.Fatalf("want %d models and %q, got %d and:\n%s", models, words, len(n.models), &notes)
		}
		return
	}
	n.t.Fatal("the plans do not end")
}

var sourceFails = []metav1.Condition{
	{Type: v1alpha1.ConditionSourceResolved, Status: "False", Reason: "SourceFailed", Message: "it is gated" + sources.LoginAdvice},
}

func TestLimits(t *testing.T) {
	n := newTeam(t)
	granted := func(want ...int64) {
		t.Helper()
		for i, md := range n.models {
			if *md.Spec.MaxBytes != want[i] {
				t.Fatalf("%s may have %d bytes, want %d", md.Name, *md.Spec.MaxBytes, want[i])
			}
		}
	}
	n.admit("hf://o/a", "hf://o/b", "hf://o/c hf.co/o/a", "hf://o/d")
	n.settle(0, 3, "p0 ModelPreparing", "p3 ModelOverLimit", "byName.maxModels")
	granted(0, 0, 0)
	for i, size := range []int64{60, 60, 40} { // listed at the same time
		n.models[i].Status.NeededBytes = size
	}
	n.settle(0, 3, "p1 ModelOverLimit hf://o/b has 60B", "byName.maxSize")
	granted(60, 0, 40)
	n.models[0].Status = v1alpha1.ModelDistributionStatus{Digest: "packed", Bytes: 60}
	n.models[2].Status.NeededBytes = 41 // its branch has moved
	n.settle(0, 3, "p2 ModelOverLimit hf://o/c has 41B, and only 40B")

	n.pods = n.pods[1:2]
	n.settle(0, 3, "removes unused models")
	n.settle(shortIdleTime, 1, "p1 ModelPreparing")
	granted(60)
}

// TestOnlyNeededRoomIsMade: unused models stay if their room is not needed, or would not be enough.
func TestOnlyNeededRoomIsMade(t *testing.T) {
	n := newTeam(t)
	n.admit("hf://o/a", "hf://o/b", "hf://o/oldest")
	n.settle(0, 3)
	for i := 2; i >= 0; i-- {
		n.models[i].Status, n.pods = v1alpha1.ModelDistributionStatus{Digest: "packed", Bytes: 30}, n.pods[:i]
		n.settle(shortIdleTime, 3)
	}
	n.admit("hf://o/huge")
	n.settle(shortIdleTime, 3, "ModelPreparing")
	n.models[2].Status.NeededBytes = math.MaxInt64
	n.settle(shortIdleTime, 3, "byName.maxSize")
	if a, b := n.models[0].Spec.ModelName, n.models[1].Spec.ModelName; a != "a" || b != "b" {
		t.Errorf("%s and %s have stayed", a, b)
	}
}

func TestIdleTime(t *testing.T) {
	n := newTeam(t)
	n.admit("hf://o/a", "hf://o/kept", "hf://o/copied")
	n.settle(0, 3)
	n.models[1].Labels, n.models[2].Labels[modeluse.ManagedLabel] = nil, modeluse.ManagedMark("other", n.models[2].Name)
	n.pods = nil
	n.settle(0, 3)
	if next := plan(&n.cfg, n.namespace, n.now).next; !next.Equal(n.now.Add(time.Hour)) {
		t.Errorf("the next look is at %v", next)
	}
	n.admit("hf://o/a")
	n.pods[0].Annotations = nil // it names the claim itself
	n.settle(2*time.Hour, 3)
	n.pods = nil
	n.settle(0, 3)
	n.settle(time.Hour-time.Second, 3)
	n.settle(time.Second, 2)
	n.settle(1000*time.Hour, 2)
}

func TestSecrets(t *testing.T) {
	n := newTeam(t)
	uses := func(want v1alpha1.SecretName, words ...string) {
		t.Helper()
		if n.settle(0, 1, words...); n.models[0].Spec.ModelSource.HuggingFace.Secret != want {
			t.Fatalf("want the Secret %q in %+v", want, n.models[0].Spec.ModelSource.HuggingFace)
		}
	}
	n.admit("hf://o/a")
	uses("")
	n.models[0].Status.Conditions = sourceFails
	uses("", "p0 ModelFailed it is gated", "add secret=NAME")
	n.admit("hf://o/a secret=wrong") // a rollout keeps the waiting Pods
	uses("wrong", "The Pod p1 names the Secret wrong")
	n.admit("hf://o/a secret=right", "hf://o/a")
	uses("right")
	n.models[0].Status.Conditions = nil
	n.admit("hf://o/a secret=other")
	uses("right")
	n.pods = n.pods[3:]
	uses("other")
}

// TestWithoutAdmission: the rules hold for Pods that the webhook has not seen.
func TestWithoutAdmission(t *testing.T) {
	n := newTeam(t)
	n.admit("hf://o/a", "s3://models", "hf://o/c", "hf://o/d")
	n.pods[0].Spec.Volumes = nil
	n.pods[2].Annotations[modeluse.Annotation] = "o/c"
	n.claims = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: claimsOf(&n.pods[3])[0]}}}
	n.settle(0, 0, "p0 ModelNotMounted", "p1 ModelRefused s3://models", "p2 ModelRefused", "p3 ModelNameTaken")
	n.claims, n.models = nil, []v1alpha1.ModelDistribution{{ObjectMeta: n.claims[0].ObjectMeta}}
	n.settle(0, 1, "p3 ModelNameTaken", "a ModelDistribution with other content")
	n.name, n.models = "other", nil
	n.settle(0, 0, "p3 ModelRefused", "byName.namespaces")
}

func TestPolicy(t *testing.T) {
	cfg := Config{HubRoles: cloud.Policy{Namespaces: []string{"team"}}, Policy: Policy{
		Models: []string{
			"hf://Qwen/*", "hf://*/*-GGUF", "hf://o/a", "hf://o/pinned@v*", "s3://models/public/*",
			"oci://*.example/*", "oci://*.amazonaws.com/*", "hf://o/head@main",
		},
		Endpoints: []string{"minio:9000/"}, HuggingFace: "https://mirror",
	}}
	for annotation, want := range map[string]string{
		"hf://qwen/a@v1": "", "hf://Qwen2/a": "models", "modelscope://Qwen/a": "models",
		"hf://o/a@v1": "", "hf://o/ab": "models", "hf://o/b-GGUF": "", "hf://o/b@x-GGUF": "models",
		"hf://o/pinned@v1": "", "hf://o/pinned": "models", "hf://o/pinned@dev": "models",
		"hf://o/a endpoint=mirror": "", "hf://o/a endpoint=http://mirror": "endpoints", "hf://o/a endpoint=mirror/x": "endpoints",
		"s3://models/public secret=a endpoint=https://minio:9000": "", "s3://models/public-not secret=a": "models",
		"s3://models/Public/a secret=a": "models", "s3://models secret=a": "models", "s3://models/public/a": "roles",
		"hf://o/head": "", "oci://other/r.example/a:v1": "models",
		"oci://r.example/a:v1": "", "oci://123456789012.dkr.ecr.us-east-1.amazonaws.com/a:v1": "roles",
	} {
		models, err := modeluse.Parse(annotation)
		if err != nil {
			t.Fatal(err)
		}
		err = cfg.checkModel("team", models[0])
		if _, got, _ := strings.Cut(fmt.Sprint(err), "byName."); got != want {
			t.Errorf("%s: %v; want advice about %q", annotation, err, want)
		}
		withRoles := cfg
		withRoles.Roles = true
		if want == "roles" && (withRoles.checkModel("team", models[0]) != nil || cfg.checkModel("without-role", models[0]) != nil) {
			t.Errorf("%s is refused although the role is allowed, or not used", annotation)
		}
	}
}

func TestEachPodHearsOnce(t *testing.T) {
	recorder := events.NewFakeRecorder(1000)
	podEvents, began := podEvents{recorder: recorder, told: map[toldNote]time.Time{}}, time.Unix(1e9, 0)
	for i, c := range []struct {
		after      time.Duration
		events     int
		unfinished bool
	}{{0, 50, true}, {0, 50, true}, {time.Second, 60, false}, {time.Minute, 60, false}, {time.Hour, 110, true}} {
		var notes []note
		for k := range 60 {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(fmt.Sprint(k))}}
			notes = append(notes, noteOf(pod, reasonFailed, fmt.Errorf("it is gated (request %d)", i)))
		}
		if unfinished := podEvents.record(notes, began.Add(c.after)); unfinished != c.unfinished || len(recorder.Events) != c.events {
			t.Errorf("%d Events, unfinished: %t; want %+v", len(recorder.Events), unfinished, c)
		}
	}
}

// TestRegistryChanges: models in the built-in registry stay there, and the others follow the value.
func TestRegistryChanges(t *testing.T) {
	n := newTeam(t)
	n.admit("hf://o/earlier")
	n.settle(0, 1)
	n.admit("hf://o/later")
	for _, host := range []string{"one.test", "two.test", ""} {
		n.cfg.Registry.Host, n.cfg.Registry.Cluster = host, "id"
		n.settle(0, 2)
		var got, want string
		for _, md := range n.models {
			for _, r := range md.Spec.Targets.Registries {
				got += fmt.Sprintf("%s/%s/%s", r.Host, r.Namespace, md.Spec.ModelName)
			}
		}
		if host != "" {
			want = host + "/shoal-by-name/id/team/later"
		}
		if got != want {
			t.Errorf("the models name %q, want %q", got, want)
		}
		n.models[1].Labels = nil // a kept model follows, too
	}
}

// TestAllowIncomplete: only the Pods with the option get a model that may be incomplete.
func TestAllowIncomplete(t *testing.T) {
	n := newTeam(t)
	check := func(want ...bool) {
		t.Helper()
		n.settle(0, len(want))
		for i, md := range n.models {
			if md.Spec.ModelSource.AllowIncomplete != want[i] || !modeluse.IsGenerated(&md) {
				t.Fatalf("%s: %+v", md.Name, md.Spec)
			}
		}
	}
	n.admit("hf://o/a", "hf://o/a allowIncomplete=true", "hf://o/a allowIncomplete=false")
	check(false, true)
	if n.models[0].Spec.ModelVersion == n.models[1].Spec.ModelVersion {
		t.Error("both have the same tag")
	}
	for i := range n.models {
		n.models[i].Status.Conditions = sourceFails
		n.models[i].Spec.ModelSource.AllowIncomplete = false
	}
	check(false, true)
	n.models[0].Spec.ModelSource.AllowIncomplete = true // by a person
	check(true, true)
}
