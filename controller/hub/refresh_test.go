package hub

import (
	"errors"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

// toRefresh returns the packed object of a Pod's annotation, with the request "2".
func toRefresh() *v1alpha1.ModelDistribution {
	m := modeluse.Model{Kind: modeluse.HuggingFace, Name: "o/m"}
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: m.ClaimName(), Annotations: map[string]string{v1alpha1.RefreshAnnotation: "2"}},
		Spec:       m.Spec("hub", ""),
		Status:     v1alpha1.ModelDistributionStatus{Digest: image, Refreshed: "1", RefreshError: "earlier"},
	}
	registries.SetDefaultRegistry(md)
	return md
}

// TestFollowsSource: no tag that may name an upload, or is in a user's registry, moves by itself.
func TestFollowsSource(t *testing.T) {
	if !followsSource(toRefresh()) {
		t.Error("a generated object does not follow its source")
	}
	for name, change := range map[string]func(*v1alpha1.ModelDistribution){
		"another name":     func(md *v1alpha1.ModelDistribution) { md.Name = "copy" },
		"another version":  func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion = "v1" },
		"another model":    func(md *v1alpha1.ModelDistribution) { md.Spec.ModelName = "uploaded" },
		"another registry": func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Registries[0].Host = "own.example.com" },
		"a second registry": func(md *v1alpha1.ModelDistribution) {
			md.Spec.Targets.Registries = append(md.Spec.Targets.Registries, v1alpha1.RegistryTarget{Host: "own.example.com"})
		},
	} {
		md := toRefresh()
		if change(md); followsSource(md) {
			t.Errorf("%s: its tag may be moved", name)
		}
	}
}

func TestAnswerRefresh(t *testing.T) {
	broken, tooLarge := errors.New("broken"), &packing.SizeError{Bytes: 2048, Limit: 1}
	for name, c := range map[string]struct {
		change     func(*v1alpha1.ModelDistribution)
		pack, hold operationState
		ended      bool
		problem    string
	}{
		"running":          {pack: running},
		"packed":           {pack: succeeded, ended: true},
		"one failure":      {pack: operationState{Err: broken, Tries: 1}},
		"many failures":    {pack: operationState{Err: broken, Tries: maxRefreshTries}, ended: true, problem: "broken"},
		"no hold":          {hold: operationState{Err: broken, Tries: maxRefreshTries}, ended: true, problem: "broken"},
		"waiting for room": {pack: operationState{Err: tooLarge, Tries: maxRefreshTries}},
		"no room":          {pack: operationState{Err: tooLarge, Tries: maxTriesForRoom}, ended: true, problem: "2KiB"},
		"paused":           {change: func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }, ended: true, problem: "paused"},
		"a person's":       {change: func(md *v1alpha1.ModelDistribution) { md.Name = "own" }, ended: true, problem: "modelVersion"},
		"answered":         {change: func(md *v1alpha1.ModelDistribution) { md.Status.Refreshed = "2" }, pack: succeeded},
		"withdrawn":        {change: func(md *v1alpha1.ModelDistribution) { md.Annotations = nil }, pack: succeeded},
		"deleted":          {change: func(md *v1alpha1.ModelDistribution) { md.DeletionTimestamp = new(metav1.Now()) }, pack: succeeded},
	} {
		md := toRefresh()
		if c.change != nil {
			c.change(md)
		}
		ended, s := answerRefresh(md, c.pack, c.hold), &md.Status
		moved := c.ended && c.problem == ""
		if ended != c.ended || (s.Digest == "") != moved ||
			ended && (s.Refreshed != "2" || !strings.Contains(s.RefreshError, c.problem) || (s.RefreshError == "") != moved) {
			t.Errorf("%s: %t, %+v", name, ended, s)
		}
	}
}

// TestRefreshWaitsForHold: the tag does not move before the old image is safe, and the clusters stay as they are.
func TestRefreshWaitsForHold(t *testing.T) {
	for held, want := range map[any]int{nil: -1, "": -1, "1": -1, "2": 0} {
		md := toRefresh()
		o := synced(md)
		o.clusters = []observedCluster{reading("hub", builtin.Host+"/a/m@"+image)}
		o.observeRefresh(md, operationState{Result: held})
		if todo := plan(&md.Spec, o); todo.pack != want || len(todo.removeReplicas)+len(todo.applyReplicas) > 0 || !needsHold(o) {
			t.Errorf("with the hold %v: %+v", held, todo)
		}
	}
}

// TestRefreshReachesClusters: a cluster keeps the old image until nodes accept the new one. The hold lasts longer.
func TestRefreshReachesClusters(t *testing.T) {
	rule := signaturetest.Policy(t, signaturetest.Rule("enforce", "a", signaturetest.NewKey(t))).RuleFor("a")
	old := reading("hub", builtin.Host+"/a/m@sha256:old")
	old.otherImage = true
	for name, c := range map[string]struct {
		cluster        observedCluster
		rules          []*signature.Rule
		answer         signatureAnswer
		replaced, held bool
	}{
		"no rule":     {cluster: old, replaced: true, held: true},
		"not checked": {cluster: old, rules: []*signature.Rule{rule}, held: true},
		"not signed":  {cluster: old, rules: []*signature.Rule{rule}, answer: signatureAnswer{known: true, refusedBy: rule}, held: true},
		"signed":      {cluster: old, rules: []*signature.Rule{rule}, answer: signatureAnswer{known: true}, replaced: true, held: true},
		"away":        {cluster: observedCluster{name: "hub", chosen: true, hasReplica: true, unreachable: errUnreachable}, held: true},
		"done":        {cluster: reading("hub", builtin.Host+"/a/m@"+image)},
	} {
		md := toRefresh()
		md.Status.Refreshed = "2"
		o := synced(md)
		o.clusters, o.signatures.rules, o.registries[0].signatures.answer = []observedCluster{c.cluster}, c.rules, c.answer
		o.observeRefresh(md, operationState{})
		todo := plan(&md.Spec, o)
		if slices.Contains(todo.removeReplicas, "hub") != c.replaced || needsHold(o) != c.held || todo.pack >= 0 || len(todo.applyReplicas) > 0 {
			t.Errorf("%s: hold %t, %+v", name, needsHold(o), todo)
		}
	}
}
