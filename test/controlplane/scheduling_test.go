package controlplane

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/tracker/wire"
)

// has reports the models of a node, like its peer.
func (r *region) has(t *testing.T, node string, inMemory bool, models ...string) {
	t.Helper()
	report := wire.Progress{Node: node}
	for _, name := range models {
		m := wire.ModelProgress{Name: "default." + name, Reference: "registry.example.com/qwen/qwen3-8b@" + digest, State: "Ready", Bytes: 100, Total: 100}
		if inMemory {
			m.InMemoryBytes = m.Total
		}
		report.Models = append(report.Models, m)
	}
	r.report(t, report)
}

// report sends a node's report now, and again later.
func (r *region) report(t *testing.T, report wire.Progress) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reports[report.Node] = report
	if err := r.tracker.Report(within(t), report); err != nil {
		t.Fatal(err)
	}
}

// repeatReports repeats the reports of has until ctx ends, as peers do. A silent node holds no model.
func (r *region) repeatReports(ctx context.Context) {
	for retry.SleepAbout(ctx, 5*time.Second) {
		r.mu.Lock()
		for _, report := range r.reports {
			_ = r.tracker.Report(ctx, report) // the next one follows soon
		}
		r.mu.Unlock()
	}
}

// vllm returns a Pod that mounts PVCs. They are read-only unless their name begins with data. A name with a slash is an
// image volume. metadata and spec are additional fields in YAML.
func vllm(metadata, spec string, claims ...string) string {
	var volumes []string
	for i, c := range claims {
		if strings.Contains(c, "/") {
			volumes = append(volumes, fmt.Sprintf("{name: v%d, image: {reference: %q}}", i, c))
			continue
		}
		volumes = append(volumes, fmt.Sprintf("{name: v%d, persistentVolumeClaim: {claimName: %s, readOnly: %t}}", i, c, !strings.HasPrefix(c, "data")))
	}
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: vllm, %s},
spec: {automountServiceAccountToken: false, containers: [{name: c, image: vllm}], volumes: [%s], %s}}`, metadata, strings.Join(volumes, ", "), spec)
}

// admitted returns the node affinity of a Pod after its admission, with one sorted line for each term: the weight of a
// preference, and the expressions. Node selectors, spread constraints and scheduling gates have a line each.
func (s *server) admitted(t *testing.T, pod string, flags ...string) string {
	t.Helper()
	options := metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict}
	if slices.Contains(flags, "--dry-run=server") {
		options.DryRun = []string{metav1.DryRunAll}
	}
	sent := &unstructured.Unstructured{Object: object(t, pod)}
	pods, err := s.resource("pods", cmp.Or(sent.GetNamespace(), "default"))
	succeed(t, err)
	var p corev1.Pod
	decode(t, must(pods.Create(within(t), sent, options))(t), &p)
	if p.Spec.Affinity == nil || p.Spec.Affinity.NodeAffinity == nil {
		return ""
	}
	var lines []string
	add := func(weight string, term corev1.NodeSelectorTerm) {
		for _, e := range append(term.MatchFields, term.MatchExpressions...) {
			weight += strings.TrimRight(fmt.Sprintf(" %s=%s", strings.TrimPrefix(e.Key, "kubernetes.io/"), strings.Join(e.Values, ",")), "=")
		}
		lines = append(lines, weight)
	}
	if r := p.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution; r != nil {
		for _, term := range r.NodeSelectorTerms {
			add("required", term)
		}
	}
	for _, term := range p.Spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		add(fmt.Sprint(term.Weight), term.Preference)
	}
	for key, value := range p.Spec.NodeSelector {
		lines = append(lines, "selector "+key+"="+value)
	}
	for _, c := range p.Spec.TopologySpreadConstraints {
		lines = append(lines, "spread "+strings.TrimPrefix(c.TopologyKey, "kubernetes.io/"))
	}
	for _, g := range p.Spec.SchedulingGates {
		lines = append(lines, "gate "+g.Name)
	}
	return inOrder(strings.Join(lines, "\n"))
}

func inOrder(lines string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(lines, "\n")), "\n")
}

// awaitHostLabels waits for the labels that preferences select. Claims may name their nodes earlier.
func (s *server) awaitHostLabels(t *testing.T, want string, nodes ...string) {
	t.Helper()
	s.shows(t, "<"+want+">", append([]string{"nodes", `--output=jsonpath=<{..labels.shoal\.dev/node}>`}, nodes...)...)
}

// checkAdmission is the table of cases for the policies and for the webhook.
func (r *region) checkAdmission(t *testing.T) {
	t.Helper()
	s := r.server
	for i := range 4 {
		s.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{
			"name": fmt.Sprintf("n%d", i), "labels": map[string]string{"kubernetes.io/hostname": fmt.Sprintf("host%d", i)},
		}})
	}
	s.apply(t, map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": "accepts", "labels": map[string]string{"shoal.dev/models": "true"}}})
	s.kubectl(t, "create", "namespace", "other")
	s.apply(t, map[string]any{ // a PVC without a model
		"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": map[string]any{"name": "one", "namespace": "other"},
		"spec": map[string]any{"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]any{"storage": "1Gi"}}},
	})
	r.create(t, "one", "default", "accepts")
	r.create(t, "two", "default")
	r.createAs(t, "ImageVolume", "image", "default")
	r.bound(t, "default", "one")
	r.bound(t, "default", "two")
	r.has(t, "n0", true, "one", "two")
	r.has(t, "n1", true, "one")
	r.has(t, "n2", false, "one")
	r.has(t, "n3", false, "image")
	const (
		in, neutral = "shoal.dev/node=", "\nspread os"
		one         = "100 " + in + "host0,host1\n50 " + in + "host2"
		preferred   = one + neutral
		two, image  = "\n100 " + in + "host0", "50 " + in + "host3"
		repository  = "registry.example.com/qwen/qwen3-8b"
	)
	await(t, func() string {
		got := s.admitted(t, vllm("namespace: accepts", "", "one"), "--dry-run=server") + "\n" +
			s.admitted(t, vllm("", "", "one", "two", repository+":image"), "--dry-run=server")
		if inOrder(got) != inOrder(preferred+"\n"+preferred+two+"\n"+image) {
			return "Pods do not prefer the nodes that have their models: " + got
		}
		return ""
	})
	s.awaitHostLabels(t, "host0 host1 host2 host3")
	s.shows(t, "true", "modelreplica", "default.one", "--output=jsonpath={.status.nodes.preferred}")
	affinity := func(text string) string { return "affinity: {nodeAffinity: {" + text + "}}" }
	const weighs = "preferredDuringSchedulingIgnoredDuringExecution: [{weight: %d, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [host3]}]}}]"
	const terms = `requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]},
{matchFields: [{key: metadata.name, operator: In, values: [n3]}]}, {}]}`
	const spreads = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]"
	const ownTerms = "required zone=a one" + available + "\nrequired metadata.name=n3 one" + available + "\nrequired\n"
	const shielded = "100\n50 " + in + "host0,host1\n25 " + in + "host2" + neutral // with an empty preference
	const near = "affinity: {%s: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {}}}]}}"
	const inGroup = "labels: {kueue.x-k8s.io/pod-group-name: a}"
	const owned = required + ", ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: a, uid: a}]"
	const selected = "required zone=a\nrequired metadata.name=n3\nrequired\nselector one" + available + "=true\n"
	const selects = "nodeSelector: {gpu: a}"
	ofSet := func(claims ...string) string { // the Pod db-0 of a StatefulSet with the claim template data
		pod := vllm("labels: {shoal.dev/schedule: required, statefulset.kubernetes.io/pod-name: db-0}", "", claims...)
		return strings.Replace(pod, fmt.Sprintf("name: v%d,", slices.Index(claims, "data-db-0")), "name: data,", 1)
	}
	long := strings.Repeat("a", 120)
	for _, c := range []struct{ name, pod, want string }{
		{"a model", vllm("", "", "one"), preferred},
		{"no model", vllm("", ""), ""},
		{"another claim", vllm("namespace: other", "", "one"), ""},
		{"two models", vllm("", "", "one", "two"), preferred + two},
		{"a model twice", vllm("", "", "one", "one"), preferred},
		{"switched off", vllm("labels: {shoal.dev/schedule: any}", "", "one"), ""},
		{"switched off by an annotation", vllm("annotations: {shoal.dev/schedule: any}", "", "one"), ""},
		{"with a Pod affinity", vllm("", "affinity: {podAntiAffinity: {}}", "one"), preferred},
		{"own spreading", vllm("", spreads, "one"), one + "\nspread zone"},
		{"own preference", vllm("", affinity(fmt.Sprintf(weighs, 80)), "one"), "80 hostname=host3\n40 " + in + "host0,host1\n20 " + in + "host2" + neutral},
		{
			"own preference and two models", vllm("", affinity(fmt.Sprintf(weighs, 80)), "one", "two"),
			"80 hostname=host3\n20 " + in + "host0,host1\n10 " + in + "host2\n20 " + in + "host0" + neutral,
		},
		{"own preference of the least weight", vllm("", affinity(fmt.Sprintf(weighs, 1)), "one"), "1 hostname=host3"},
		{"own terms", vllm("", affinity(terms), "one"), "required zone=a\nrequired metadata.name=n3\nrequired\n" + shielded},
		{
			"own terms and two models", vllm("", affinity(terms), "one", "two"),
			"required zone=a\nrequired metadata.name=n3\nrequired\n100\n25 " + in + "host0,host1\n12 " + in + "host2\n25 " + in + "host0" + neutral,
		},
		{"a preferred Pod affinity", vllm("", fmt.Sprintf(near, "podAffinity"), "one"), ""},
		{"a preferred Pod anti-affinity", vllm("", fmt.Sprintf(near, "podAntiAffinity"), "one"), ""},
		{"required, a preferred Pod anti-affinity", vllm(required, fmt.Sprintf(near, "podAntiAffinity"), "one"), "required one" + available},
		{"own soft spreading", vllm("", strings.Replace(spreads, "DoNotSchedule", "ScheduleAnyway", 1), "one"), ""},
		{"in a group of Kueue", vllm(inGroup, "", "one"), ""},
		{"in a group that an annotation names", vllm("annotations: {kueue.x-k8s.io/pod-group-name: a}", "", "one"), ""},
		{"with its role in that group", vllm(inGroup+", annotations: {kueue.x-k8s.io/role-hash: main}", "", "one"), preferred},
		{"an image by its digest", vllm("", "", repository+"@"+digest), image + neutral},
		{"an image in another registry", vllm("", "", "other.example.com/qwen:8b@"+digest), image + neutral},
		{"an image by its tag", vllm("namespace: other", "", repository+":image"), image + neutral},
		{"the image of a model with claims", vllm("", "", repository+":one"), ""},
		{"own preference, an image and a claim", vllm("", affinity(fmt.Sprintf(weighs, 80)), "two", repository+":image"), "80 hostname=host3\n20 " + in + "host0\n10 " + in + "host3" + neutral},
		{"required", vllm(required, "", "one"), "required one" + available + "\n" + preferred},
		{"required by an annotation", vllm("annotations: {shoal.dev/schedule: required}", "", "one"), "required one" + available + "\n" + preferred},
		{"required, two models", vllm(required, "", "one", "two"), "required one.two" + available + "\n" + preferred + two},
		{"required, and a claim of a StatefulSet", ofSet("one", "data-db-0"), "required one" + available + "\n" + preferred},
		{"required, and a writable claim", vllm(required, "", "one", "data-0"), "required one.data-0" + available + "\n" + preferred},
		{"required, and both", ofSet("data-0", "data-db-0", "one"), "required data-0.one" + available + "\n" + preferred},
		{"required, only a claim of a StatefulSet", ofSet("data-db-0"), "required data-db-0" + available},
		{"required, only writable claims", vllm(required, "", "data-0", "data-1"), "required data-0.data-1" + available},
		{"required, no volumes", vllm(required, ""), ""},
		{"required, own terms and an owner", vllm(owned, affinity(terms), "one"), ownTerms + shielded},
		{"required, own terms", vllm(required, affinity(terms), "one"), selected + shielded},
		{"required, own selector", vllm(required, selects, "one"), "selector gpu=a\nrequired one" + available + "\n" + preferred},
		{"required, own terms and selector", vllm(required, selects+", "+affinity(terms), "one"), "selector gpu=a\n" + selected + shielded},
		{"required, long names", vllm(required, "", long+"-a", long+"-b"), "required x" + (long + "-a." + long + "-b")[18:] + available},
		{"required, before the model", vllm(required, "", "late"), "required late" + available},
		{"required, an image", ofSet("data-db-0", "[::1]:5000/Qwen_3:V1."), "required image-1-5000-qwen-3-v1" + available},
	} {
		if got, want := s.admitted(t, c.pod, "--dry-run=server"), inOrder(c.want); got != want {
			t.Errorf("%s:\n%s\nwant\n%s", c.name, got, want)
		}
	}
	for _, c := range []struct{ name, spec, flag string }{
		{"own terms", affinity(terms), "--server-side=false"},
		{"own terms", affinity(terms), "--server-side"},
		{"own selector", selects, "--server-side=false"},
		{"own selector", selects, "--server-side"},
		{"both", selects + ", " + affinity(terms), "--server-side=false"}, // the server replaces a whole node selector
	} {
		file := filepath.Join(t.TempDir(), "pod.yaml")
		writeFile(t, file, vllm(required, c.spec, "one"))
		for range 2 {
			out, err := s.try(t, "apply", c.flag, "--output=jsonpath={.spec}", "--filename", file)
			if err != nil || !strings.Contains(out, available) {
				t.Errorf("apply %s, %s: %.300s", c.flag, c.name, out)
			}
		}
		s.kubectl(t, "delete", "pod", "vllm")
	}
	s.checkBackupExclusions(t, repository+":image")
	// Cluster Autoscaler must add no node for a required Pod itself. The Pod's own delay is kept for its placeholder.
	const delay = "cluster-autoscaler.kubernetes.io/pod-scale-up-delay"
	const excludes = `"backup.velero.io/backup-volumes-excludes":"v0",`
	for own, want := range map[string]string{
		"team: a":           `{` + excludes + `"` + delay + `":"876000h","team":"a"}`,
		delay + ": 10m":     `{` + excludes + `"` + delay + `":"876000h","shoal.dev/scale-up-delay":"10m"}`,
		delay + ": 876000h": `{` + excludes + `"` + delay + `":"876000h"}`,
	} {
		file := filepath.Join(t.TempDir(), "pod.yaml")
		writeFile(t, file, vllm(required+", annotations: {"+own+"}", "", "one"))
		if got := s.kubectl(t, "create", "--dry-run=server", "--output=jsonpath={.metadata.annotations}", "--filename", file); got != want {
			t.Errorf("%s: the annotations are %s, want %s", own, got, want)
		}
	}
}

const required, available = "labels: {shoal.dev/schedule: required}", ".default.models.shoal.dev/available"

// TestScheduling: new Pods prefer or require the nodes with their model, in addition to their own node affinity.
func TestScheduling(t *testing.T) {
	r := newRegion(t)
	s := r.server
	r.checkAdmission(t)

	t.Run("Many", func(t *testing.T) { // an annotation lists 50 nodes, first those with free resources
		var objects []any
		var want []string
		for i := range 60 {
			name, cpu := fmt.Sprintf("many%02d", i), map[string]string{"cpu": "8"}
			objects = append(objects, map[string]any{
				"apiVersion": "v1", "kind": "Node", "status": map[string]any{"capacity": cpu, "allocatable": cpu},
				"metadata": map[string]any{"name": name, "labels": map[string]string{"kubernetes.io/hostname": name}},
			})
			if i%6 > 0 {
				want = append(want, name)
				continue
			}
			objects = append(objects, map[string]any{
				"apiVersion": "v1", "kind": "Pod", "metadata": map[string]any{"name": name, "namespace": "default"},
				"spec": map[string]any{"nodeName": name, "automountServiceAccountToken": false, "containers": []any{
					map[string]any{"name": "c", "image": "c", "resources": map[string]any{"requests": cpu}},
				}},
			})
		}
		raw, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "List", "items": objects})
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "nodes.json")
		writeFile(t, file, string(raw))
		s.kubectl(t, "create", "--filename", file)
		for i := range 60 {
			r.has(t, fmt.Sprintf("many%02d", i), true, "many")
		}
		r.create(t, "many", "default")
		await(t, func() string {
			got := s.get(t, "pvc", "many", "--ignore-not-found", `--output=jsonpath={.metadata.annotations.shoal\.dev/in-memory}`)
			if got != strings.Join(want, ",") {
				return "the claim names " + got
			}
			return ""
		})
	})
	t.Run("Refused", func(t *testing.T) { // a LimitRange also checks the changes of an older claim
		s.applyText(t, "{apiVersion: v1, kind: LimitRange, metadata: {name: late, namespace: accepts}, spec: {limits: [{type: PersistentVolumeClaim, min: {storage: 5Gi}}]}}")
		inMemory := false
		await(t, func() string { // the API server enforces it only after a moment
			inMemory = !inMemory
			r.has(t, "n2", inMemory, "one")
			r.mirrorReads(t, "")
			got := s.get(t, "modelreplica", "default.one", `--output=jsonpath={.status.conditions[?(@.type=="Healthy")].message}`)
			if !strings.Contains(got, "namespace accepts: ") || !strings.Contains(got, "minimum storage") {
				return got
			}
			return ""
		})
		s.kubectl(t, "delete", "limitrange", "late", "--namespace", "accepts")
	})
	t.Run("Required", func(t *testing.T) { // nodes have the label as long as a Pod requires it
		labelled := func(want string) {
			t.Helper()
			await(t, func() string {
				got := s.get(t, "nodes", "--selector=late"+available, "--output=jsonpath={.items[*].metadata.name}")
				if got != want {
					return fmt.Sprintf("the nodes %q have the label, want %q", got, want)
				}
				return ""
			})
		}
		s.admitted(t, vllm(required, "", "late"))
		r.create(t, "late", "default")
		r.bound(t, "default", "late")
		r.has(t, "n1", true, "one", "late")
		r.has(t, "n2", false, "one", "late")
		labelled("n1 n2")
		r.has(t, "n1", true, "one")
		labelled("n2")
		s.kubectl(t, "patch", "pod", "vllm", "--subresource=status", "--patch", `{"status":{"phase":"Failed"}}`)
		labelled("")
	})
	t.Run("Download", func(t *testing.T) { // on a node where a Pod that requires its model fits
		for name, taints := range map[string]string{"gpu-a": "[{key: reserved, effect: NoSchedule}]", "gpu-b": "[]", "gpu-c": "[]"} {
			s.applyText(t, fmt.Sprintf("{apiVersion: v1, kind: Node, metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}}", name))
			s.kubectl(t, "patch", "node", name, "--patch", "spec: {taints: "+taints+"}")
			s.kubectl(t, "patch", "node", name, "--subresource=status", "--patch", "status: {allocatable: {pods: '9'}}")
			s.driver(t, name)
		}
		fetching := func(want string) {
			t.Helper()
			await(t, func() string {
				var got []string
				for _, node := range []string{"gpu-a", "gpu-b", "gpu-c"} {
					if set, err := r.tracker.Desired(within(t), node, "", 0); err != nil || len(set.Models) > 0 {
						got = append(got, node)
					}
				}
				if strings.Join(got, " ") != want {
					return fmt.Sprintf("%q should fetch the model, want %q", got, want)
				}
				return ""
			})
		}
		r.createAs(t, "ImageVolume", "nowhere", "default")
		r.mirrorReads(t, "")
		s.kubectl(t, "delete", "pod", "vllm")
		const reference = "registry.example.com/qwen/qwen3-8b"
		s.admitted(t, vllm(required, "", reference+":nowhere"))
		fetching("gpu-b")
		failed := wire.ModelProgress{Name: "default.nowhere", Reference: reference + "@" + digest, State: "Failed", Error: "the disk is full"}
		if err := r.tracker.Report(within(t), wire.Progress{Node: "gpu-b", Models: []wire.ModelProgress{failed}}); err != nil {
			t.Fatal(err)
		}
		fetching("gpu-c")
		r.has(t, "gpu-c", false, "nowhere")
		fetching("")
		await(t, func() string {
			if got := s.get(t, "node", "gpu-c", "--output=jsonpath={.metadata.labels}"); !strings.Contains(got, "nowhere"+available) {
				return "the node has the labels " + got
			}
			return ""
		})
	})
}

// TestNodeLabels: the controller's account can change no labels of nodes except those that steer Pods.
func TestNodeLabels(t *testing.T) {
	t.Parallel()
	s := newHubServer(t)
	s.apply(t, map[string]any{
		"apiVersion": "v1", "kind": "Node",
		"metadata": map[string]any{
			"name": "n0", "annotations": map[string]string{"team": "a"},
			"labels": map[string]string{"zone": "a", "node-role.kubernetes.io/worker": "", "old.default.models.shoal.dev/available": "true"},
		},
		"spec": map[string]any{"taints": []any{map[string]any{"key": "gpu", "effect": "NoSchedule"}}},
	})
	controller := &server{kubeconfig: s.account(t, "shoal-controller")}
	patch := func(change string) (string, error) {
		return controller.try(t, "patch", "node", "n0", "--type=merge", "--dry-run=server", "--patch", change)
	}
	await(t, func() string { // the API server enforces a new policy only after a moment
		if out, err := patch(`{"metadata":{"labels":{"zone":"b"}}}`); err == nil || !strings.Contains(out, "changes only labels of nodes that end with") {
			return out
		}
		return ""
	})
	for _, change := range []string{
		`{"metadata":{"labels":{"node-role.kubernetes.io/worker":null}}}`,
		`{"metadata":{"labels":{"new":""}}}`,
		`{"metadata":{"annotations":{"team":"b"}}}`,
		`{"metadata":{"finalizers":["example.com/a"]}}`,
		`{"spec":{"taints":null}}`,
		`{"spec":{"unschedulable":true}}`,
	} {
		if out, err := patch(change); err == nil {
			t.Errorf("%s: %s", change, out)
		}
	}
	if out, err := patch(`{"metadata":{"labels":{"old.default.models.shoal.dev/available":null,"one.default.models.shoal.dev/available":"true","shoal.dev/node":"n0"}}}`); err != nil {
		t.Error(out)
	}
}
