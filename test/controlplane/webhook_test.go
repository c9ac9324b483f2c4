package controlplane

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// startWebhook installs the chart with a value that asks for the webhook, and starts a member with it.
func (r *region) startWebhook(t *testing.T, value string, flags ...string) (pointTo func(address string)) {
	t.Helper()
	r.server.chart(t, "crds.enabled=false", value)
	if policies := r.server.get(t, "mutatingadmissionpolicies", "--output=name"); policies != "" {
		t.Fatalf("the policies are there, too: %s", policies)
	}
	return r.runWebhook(t, append(flags, "--hub=false", "--tracker", r.trackerURL, "--plaintext")...)
}

// runWebhook starts a controller with a webhook. The API server has no Services here, so it gets the webhook's URL.
func (r *region) runWebhook(t *testing.T, flags ...string) (pointTo func(address string)) {
	t.Helper()
	if err := r.server.control.StartVolumeControllers(within(t)); err != nil {
		t.Fatal(err)
	}
	member := []string{"--kubeconfig", r.account, "--steer-pods", "--webhook=127.0.0.1:0"}
	pointTo = func(address string) {
		t.Helper()
		config := fmt.Sprintf(`"clientConfig":{"service":null,"url":"https://%s/"},"timeoutSeconds":30`, address) // this machine may be busy
		const object = "mutatingwebhookconfiguration/shoal-steering"
		var hooks []string
		for name := range strings.FieldsSeq(r.server.get(t, object, "--output=jsonpath={.webhooks[*].name}")) {
			hooks = append(hooks, fmt.Sprintf(`{"name":%q,%s}`, name, config))
		}
		r.server.kubectl(t, "patch", object, "--patch", `{"webhooks":[`+strings.Join(hooks, ",")+`]}`)
	}
	pointTo("127.0.0.1:0") // before the member reads it
	pointTo(r.daemon("webhook", "controller", append(member, flags...)...))
	return pointTo
}

// TestWebhook: the webhook changes Pods as the policies do. If the API server cannot reach it, Pods are created all the
// same, and the status says so.
func TestWebhook(t *testing.T) {
	r := newIdleRegion(t)
	pointTo := r.startWebhook(t, "steering.webhook=true")
	r.checkAdmission(t)

	pointTo("127.0.0.1:0")
	await(t, func() string { return r.server.admitted(t, vllm(required, "", "one"), "--dry-run=server") })
	if !tier.IsLong() { // the member notices it only after a minute
		return
	}
	await(t, func() string {
		r.mirrorReads(t, "") // a silent mirror would be the first problem
		status := r.server.get(t, "modelreplica", "default.one", "--output=jsonpath={.status}")
		if !strings.Contains(status, "the API server cannot reach it") || strings.Contains(status, `"preferred"`) {
			return status
		}
		return ""
	})
	r.until(t, "one", shoalv1alpha1.ConditionReady, metav1.ConditionTrue, "")
}

// TestNomination: in the strong mode, Pods are nominated for the nodes with their model as long as these have room. No
// scheduler runs here; TestSteering in test/e2e has one.
func TestNomination(t *testing.T) {
	r := newIdleRegion(t)
	s := r.server
	r.startWebhook(t, "steering.strong=true", "--nominate", "--keep-spreading")
	for _, name := range []string{"n0", "n1", "n2"} {
		s.applyText(t, fmt.Sprintf("{apiVersion: v1, kind: Node, metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}}", name))
		s.kubectl(t, "patch", "node", name, "--patch", "spec: {taints: []}")
		s.kubectl(t, "patch", "node", name, "--subresource=status", "--patch", "status: {allocatable: {pods: '1'}}")
	}
	r.create(t, "one", "default")
	r.has(t, "n0", false, "one")
	r.has(t, "n1", true, "one")
	s.awaitHostLabels(t, "n0 n1", "n0", "n1")
	const preferred = "100 shoal.dev/node=n1\n50 shoal.dev/node=n0"
	await(t, func() string {
		if got := s.admitted(t, vllm("", "", "one"), "--dry-run=server"); got != inOrder(preferred+"\ngate shoal.dev/nominate") {
			return got
		}
		return ""
	})
	for _, own := range []string{
		"schedulerName: other", "nodeName: n2", "schedulingGates: [{name: queue}]",
		"topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}}]",
		"affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 9, preference: {matchExpressions: [{key: a, operator: Exists}]}}]}}",
		"affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 9, podAffinityTerm: {topologyKey: zone, labelSelector: {}}}]}}",
	} {
		if got := s.admitted(t, vllm("", own, "one"), "--dry-run=server"); strings.Contains(got, "nominate") {
			t.Errorf("a Pod with %s gets the gate", own)
		}
	}

	nominated := func(pod, want string) {
		t.Helper()
		await(t, func() string {
			if got := s.get(t, "pod", pod, "--output=jsonpath={.spec.schedulingGates}{.status.nominatedNodeName}"); got != want {
				return fmt.Sprintf("%s has the gates and the node %q, want %q", pod, got, want)
			}
			return ""
		})
	}
	for _, c := range [][2]string{{"first", "n1"}, {"second", "n0"}, {"third", ""}} {
		s.admitted(t, strings.Replace(vllm("", "", "one"), "name: vllm", "name: "+c[0], 1))
		nominated(c[0], c[1])
	}
	s.kubectl(t, "patch", "pod", "first", "--subresource=status", "--patch", "status: {conditions: [{type: PodScheduled, status: 'False', reason: Unschedulable}]}")
	nominated("first", "")

	s.runPod(t, "running", "one")
	config, err := clientcmd.BuildConfigFromFlags("", r.account)
	if err != nil {
		t.Fatal(err)
	}
	_, err = kubernetes.NewForConfigOrDie(config).CoreV1().Pods("default").
		Patch(within(t), "running", types.MergePatchType, []byte(`{"metadata":{"labels":{"a":"b"}}}`), metav1.PatchOptions{})
	if err == nil || !strings.Contains(err.Error(), "changes only Pods with the label") {
		t.Errorf("the controller changes a running Pod: %v", err)
	}
}
