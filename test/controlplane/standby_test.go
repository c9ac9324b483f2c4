package controlplane

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestChartStandby: the standby exists where Pods may name models, and gets no rights of its own. Pods are refused, or
// else evicted, unless byName.enforce is false.
func TestChartStandby(t *testing.T) {
	t.Parallel()
	const enforce, lax, old = "--set=byName.namespaces={default}", " --set=byName.enforce=false", " --kube-version=1.29.0"
	parts := map[string]string{
		"standby": "- --standby\n", "refuses": "failurePolicy: Fail\n  timeoutSeconds", "right": "pods/eviction", "flag": "--by-name-enforce",
		"policy": "name: shoal-unserved\n",
	}
	for flags, want := range map[string]string{
		"": "policy refuses standby", enforce: "policy refuses standby", lax: "standby",
		old: "flag", enforce + old: "flag right standby", enforce + old + lax: "standby",
		"--set=byName.namespaces={*}" + old: "flag right standby", noAnnotations: "policy",
		"--set=hub.enabled=false": "policy", "--set=member.enabled=false": "policy", "--set=registry.enabled=false": "policy",
		"--set=hub.engine.name=karmada,hub.engine.secret=k": "policy", strictValues: "policy",
	} {
		out, _ := render(t, chart, strings.Fields(flags)...)
		var has []string
		for name, text := range parts {
			if strings.Contains(out, text) {
				has = append(has, name)
			}
		}
		if slices.Sort(has); strings.Join(has, " ") != want {
			t.Errorf("%s: the chart has %q, want %q", flags, has, want)
		}
	}

	out, objects := render(t, chart, enforce, valuesFile(t, usualValues), "--set=openShift=true")
	pod := objects["Deployment/shoal-standby"].Spec.Template
	if s := pod.Spec; s.NodeSelector["pool"] != "system" || s.PriorityClassName != "high" || pod.Labels["label"] != "true" ||
		s.Affinity.NodeAffinity == nil || s.Affinity.PodAntiAffinity == nil || s.Tolerations[0].TolerationSeconds == nil {
		t.Errorf("the standby does not follow the controller to its nodes: %+v", pod)
	}
	if v := pod.Spec.Volumes; len(v) != 1 || v[0].Name != "shoal-component" {
		t.Errorf("the standby has the volumes %v, want only the marker", v)
	}
	if _, ok := objects["NetworkPolicy/shoal-standby"]; !ok || strings.Contains(out, "65532") {
		t.Error("the standby has no NetworkPolicy, or chooses its user on OpenShift")
	}
}

// TestStandby: an annotated Pod gets its model while either process answers. With byName.enforce, it is refused while
// neither does, and other objects are not.
func TestStandby(t *testing.T) {
	r := newIdleRegion(t)
	s := r.server
	s.chart(t, "crds.enabled=false", "byName.namespaces={default}", "byName.enforce=true", "steering.strong=true")
	s.kubectl(t, "create", "namespace", "other")
	s.kubectl(t, "create", "serviceaccount", "default", "--namespace=other")
	down := httptest.NewServer(http.NotFoundHandler()) // stands for tracker, registry and model hub
	t.Cleanup(down.Close)
	address := "https://" + down.Listener.Addr().String()
	pointTo := r.runWebhook(t, "--dir", t.TempDir(), "--listen=127.0.0.1:0", "--certs", t.TempDir(), "--tracker", address,
		"--built-in-registry", address, "--by-name-namespaces=default", "--by-name-hugging-face", address, "--nominate")
	pointStandbyTo := func(address string) {
		s.kubectl(t, "patch", "mutatingwebhookconfiguration/shoal-steering", "--patch",
			fmt.Sprintf(`{"webhooks":[{"name":"standby.shoal.dev","clientConfig":{"url":"https://%s/"}}]}`, address))
	}
	try := func(object string, flags ...string) string {
		return s.answer(t, object, append(flags, "--dry-run=server", "--output=yaml")...)
	}
	const refused, created = `failed calling webhook "standby.shoal.dev"`, "kind: Pod"
	name := modeluse.Model{Kind: "hf", Name: "o/a"}.ClaimName()
	requiring := vllm("labels: {shoal.dev/schedule: required}, "+use("hf://o/a"), "")
	requiresOnce := func() {
		t.Helper()
		await(t, func() string { return lacks(try(requiring), "claimName: "+name) })
		if got, want := s.admitted(t, requiring, "--dry-run=server"), "required "+name+".default.models.shoal.dev/available"; got != want {
			t.Errorf("the Pod has the affinity %q, want %q", got, want)
		}
	}

	t.Log("only the controller answers")
	pointStandbyTo("127.0.0.1:0")
	requiresOnce()
	admitted := try(vllm(use("hf://o/a"), ""))

	t.Log("neither answers")
	pointTo("127.0.0.1:0")
	await(t, func() string { return lacks(try(requiring), refused) })
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}, annotations: {shoal.dev/use: "hf://o/a"}}, spec: {containers: [{name: c, image: i}]}}}}`
	copied := strings.Replace(admitted, "use: hf://o/a", "use: hf://o/b", 1)
	for object, want := range map[string]string{
		vllm("", ""): created, vllm("", "", "one"): created, vllm("annotations: {shoal.dev/cache: a}", ""): created,
		vllm(use(""), ""): created, vllm(use(" \n# hf://o/a\n[ ]"), ""): created, deployment: "kind: Deployment",
		vllm(use("# first\n- 'hf://o/a'"), ""): refused, vllm(use(`["hf://o/a"]`), ""): refused, copied: refused,
		vllm(`annotations: {shoal.dev/use: "hf://o/a", shoal.dev/admitted: "hf://o/a"}`, ""): refused,
	} {
		if wrong := lacks(try(object), want); wrong != "" {
			t.Errorf("%s: %s", object, wrong)
		}
	}
	if wrong := lacks(try(vllm(use("hf://o/a"), ""), "--namespace=other"), "does not serve", "byName.namespaces"); wrong != "" {
		t.Errorf("in another namespace: %s", wrong)
	}

	t.Log("two standbys answer, as in a rollout")
	start := func() string {
		return r.daemon("webhook", "controller", "--standby", "--kubeconfig", r.account, "--steer-pods", "--webhook=127.0.0.1:0", "--nominate")
	}
	for _, standby := range []string{start(), start()} {
		pointStandbyTo(standby)
		requiresOnce()
	}
	if wrong := lacks(try(vllm(use("s3://models"), "")), "denied", "byName.models"); wrong != "" {
		t.Error(wrong)
	}
	s.applyText(t, `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: one, annotations: {shoal.dev/on-disk: n1}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	if got := try(vllm(use("hf://o/a"), "", "one")); lacks(got, "shoal.dev/node") != "" || strings.Contains(got, "schedulingGates") {
		t.Errorf("want a preference and no gate:\n%s", got)
	}

	t.Log("Helm removes the entry, although the standbys have written into it")
	s.kubectl(t, "delete", "mutatingwebhookconfiguration/shoal-steering")
	s.chart(t, "crds.enabled=false", "byName.namespaces={default}", "byName.enforce=true", "steering.strong=true")
	await(t, func() string {
		const bundle = `--output=jsonpath={.webhooks[?(@.name=="standby.shoal.dev")].clientConfig}`
		return lacks(s.kubectl(t, "get", "mutatingwebhookconfiguration/shoal-steering", bundle), "caBundle")
	})
	s.chart(t, "crds.enabled=false", "steering.strong=true", "byName.namespaces=null", "byName.enforce=false")
	await(t, func() string { return lacks(try(requiring), created) })
}

// TestDefaultValuesIgnoreNoAnnotation: none of Shoal's Pods runs, so each annotated Pod is refused, and no other object.
func TestDefaultValuesIgnoreNoAnnotation(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	s.chart(t, "crds.enabled=false")
	const unserved, down = "Shoal does not serve the annotation", `failed calling webhook "standby.shoal.dev"`
	const template = `{metadata: {annotations: {shoal.dev/use: "hf://o/a"}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}`
	s.kubectl(t, "create", "namespace", "new")
	s.kubectl(t, "create", "namespace", "kube-other")
	for namespace, refusal := range map[string]string{"new": down, "kube-other": unserved, "kube-system": unserved, shoalNS: unserved} {
		s.kubectl(t, "create", "serviceaccount", "default", "--namespace", namespace)
		try := func(object string) string {
			return s.answer(t, object, "--dry-run=server", "--output=yaml", "--namespace", namespace)
		}
		await(t, func() string { return lacks(try(vllm(use("hf://o/a"), "")), refusal) })
		for _, object := range []string{vllm("", ""), vllm(use("# hf://o/a"), "")} {
			if wrong := lacks(try(object), "kind: Pod"); wrong != "" {
				t.Errorf("%s: %s", namespace, wrong)
			}
		}
		for kind, spec := range map[string]string{
			"Job": "{template: " + template + "}", "CronJob": "{schedule: '@daily', jobTemplate: {spec: {template: " + template + "}}}",
		} {
			await(t, func() string {
				got := try("{apiVersion: batch/v1, kind: " + kind + ", metadata: {name: a}, spec: " + spec + "}")
				if refusal == unserved {
					return lacks(got, "kind: "+kind, "Warning", unserved)
				}
				return lacks(got, "kind: "+kind)
			})
		}
	}
}
