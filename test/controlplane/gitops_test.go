package controlplane

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/testkit/gitopstest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// verdict returns what GitOps tools say about an object, which target names as KIND/NAME.
func (s *server) verdict(t *testing.T, target string) gitopstest.Verdict {
	t.Helper()
	found, err := s.find(t, query{namespace: "default"}, target)
	succeed(t, err)
	return gitopstest.Judge(t, &found[0])
}

func (s *server) awaitVerdict(t *testing.T, target string, want gitopstest.Verdict) {
	t.Helper()
	await(t, func() string {
		if got := s.verdict(t, target); got != want {
			return fmt.Sprintf("%s is %s, want %s: %s", target, got, want, s.get(t, target, "-o", "jsonpath={.status}"))
		}
		return ""
	})
}

// TestUnseenObjectsAreInProgress: no controller runs. The API server drops the status of a restored object.
func TestUnseenObjectsAreInProgress(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	restored, replica := small(t, "restored"), fleetReplica()
	restored.Status = fullStatus()
	replica.APIVersion, replica.Kind = shoalv1alpha1.GroupVersion().String(), "ModelReplica"
	s.create(t, small(t, "new"))
	must(s.distributions().Create(within(t), encode(t, restored), metav1.CreateOptions{}))(t)
	s.apply(t, replica)
	s.applyText(t, `{apiVersion: shoal.dev/v1alpha1, kind: ModelDelivery, metadata: {name: default.m.a}, spec: {revision: r, replica: {}}}`)
	for _, target := range []string{"mdist/new", "mdist/restored", "modelreplica/" + replica.Name, "modeldelivery/default.m.a"} {
		if got := s.verdict(t, target); got != gitopstest.InProgress {
			t.Errorf("%s is %s", target, got)
		}
		// Programs, also those of earlier releases, decode this as an empty status.
		if got := s.get(t, target, "-o", "jsonpath={.status}"); got != `{"observedGeneration":0}` {
			t.Errorf("%s has the status %s", target, got)
		}
	}
}

// TestGitOps follows a model from a missing Secret to its deletion.
func TestGitOps(t *testing.T) {
	const model, replica = "mdist/one", "modelreplica/default.one"
	r := newRegion(t)
	all, s := r.startReporters(t), r.server
	r.put(folder, modelFiles(1, 1<<10))
	s.create(t, small(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelSource.OSS.Secret = "late"
		md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{NodeSelector: map[string]v1alpha1.LabelValue{"pool": "empty"}}
	}))
	md := s.until(t, "one", "a problem", func(md *v1alpha1.ModelDistribution) bool {
		_, reason, _ := conditionOf(md, v1alpha1.ConditionStalled)
		return reason == "SecretUnusable"
	})
	// The status is the clock of the problem, so the test need not wait.
	stalled := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionStalled)
	stalled.LastTransitionTime = metav1.NewTime(time.Now().Add(-conditions.RefusalPatience))
	patch, err := json.Marshal(map[string]map[string][]metav1.Condition{"status": {"conditions": md.Status.Conditions}})
	succeed(t, err)
	must(s.distributions().Patch(within(t), "one", types.MergePatchType, patch, metav1.PatchOptions{}, "status"))(t)
	s.awaitVerdict(t, model, gitopstest.Failed)

	s.secret(t, "late", "Opaque", map[string]string{"akId": accessKey, "akSecret": accessPass})
	md = s.until(t, "one", "Distributed", isTrue(v1alpha1.ConditionDistributed))
	s.awaitVerdict(t, model, gitopstest.InProgress) // no mirror has read the image
	s.awaitVerdict(t, replica, gitopstest.InProgress)

	reference := hangzhou + "/qwen/qwen3-8b@" + md.Status.Digest
	all.set("mirror", []wire.ModelProgress{{Name: "default.one", Reference: reference, State: "Ready", Bytes: 1, Total: 1}})
	s.until(t, "one", "an empty pool", func(md *v1alpha1.ModelDistribution) bool {
		_, reason, message := conditionOf(md, v1alpha1.ConditionPreloaded)
		return reason == conditions.ReasonNoNodes && strings.Contains(message, "pool=empty")
	})
	s.awaitVerdict(t, model, gitopstest.Current)
	s.awaitVerdict(t, replica, gitopstest.Current)
	r.explains(t, "one", "Its preload waits for nodes")

	s.kubectl(t, "patch", model, "--type=json", "-p", `[{"op": "add", "path": "/metadata/finalizers/-", "value": "example.com/test"}]`)
	s.kubectl(t, "delete", model, "--wait=false")
	s.awaitVerdict(t, model, gitopstest.Terminating)
}

// TestHealthCheckIsAPatch: both ways of docs/gitops.md add the checks to Argo CD's ConfigMap, and keep its settings.
func TestHealthCheckIsAPatch(t *testing.T) {
	t.Parallel()
	const own = `{apiVersion: v1, kind: ConfigMap, metadata: {name: argocd-cm}, data: {url: "https://argocd.example.com"}}`
	s, dir, patch := newBareServer(t), t.TempDir(), filepath.Join(examples, "argocd", "health.yaml")
	absolute, err := filepath.Abs(patch)
	succeed(t, err)
	writeFile(t, filepath.Join(dir, "own.yaml"), own)
	writeFile(t, filepath.Join(dir, "kustomization.yaml"), fmt.Sprintf("{resources: [own.yaml], patches: [{path: %q}]}", absolute))
	for way, change := range map[string]func(){
		"kubectl":   func() { s.kubectl(t, "patch", "configmap", "argocd-cm", "--type", "merge", "--patch-file", patch) },
		"Kustomize": func() { s.applyText(t, s.kubectl(t, "kustomize", "--load-restrictor=LoadRestrictionsNone", dir)) },
	} {
		s.applyText(t, own)
		change()
		var got corev1.ConfigMap
		succeed(t, json.Unmarshal([]byte(s.kubectl(t, "get", "configmap", "argocd-cm", "-o", "json")), &got))
		script := got.Data["resource.customizations.health.shoal.dev_ModelDelivery"]
		if len(got.Data) != 4 || got.Data["url"] == "" || !strings.HasSuffix(script, "return healthOf(obj)\n") {
			t.Errorf("%s gives %v", way, got.Data)
		}
		s.kubectl(t, "delete", "configmap", "argocd-cm")
	}
}
