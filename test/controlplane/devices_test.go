package controlplane

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	godigest "github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/tracker/wire"
)

// startScheduler runs Kubernetes' scheduler, and its controller that makes claims from templates, until the test ends.
func (s *server) startScheduler(t *testing.T) {
	t.Helper()
	for program, flags := range map[string][]string{
		"kube-scheduler":          {"--kubeconfig", s.control.Kubeconfig("system:kube-scheduler")},
		"kube-controller-manager": {"--kubeconfig", s.control.Kubeconfig(cluster.Admin), "--controllers=resourceclaim-controller"},
	} {
		var log strings.Builder
		cmd := exec.CommandContext(t.Context(), filepath.Join(tools, program), append(flags, "--secure-port=0", "--leader-elect=false")...)
		cmd.Stderr = &log
		succeed(t, cmd.Start())
		t.Cleanup(func() {
			if err := cmd.Wait(); t.Failed() {
				t.Logf("%s: %v\n%s", program, err, &log)
			}
		})
	}
}

// addDRANode creates a node with a peer. It publishes GPUs as NVIDIA's driver does, and does not list them itself.
func (s *server) addDRANode(t *testing.T, name string, gpus int) {
	t.Helper()
	s.apply(t, object(t, fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}}`, name)))
	s.kubectl(t, "patch", "node", name, "--patch", "spec: {taints: []}")
	s.kubectl(t, "patch", "node", name, "--subresource=status", "--patch", "status: {allocatable: {pods: '9'}}")
	s.driver(t, name)
	var devices []string
	for i := range gpus {
		devices = append(devices, fmt.Sprintf("{name: gpu-%d}", i))
	}
	s.applyText(t, fmt.Sprintf(`{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: %[1]s},
spec: {driver: gpu.nvidia.com, nodeName: %[1]s, pool: {name: %[1]s, generation: 1, resourceSliceCount: 1}, devices: [%s]}}`, name, strings.Join(devices, ",")))
}

// fetchedOn waits until exactly one of the nodes is asked for a model, and returns it.
func (r *region) fetchedOn(t *testing.T, model string, nodes []string) (node string) {
	t.Helper()
	await(t, func() string {
		asked := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
			set, err := r.tracker.Desired(within(t), node, "", 0)
			return err != nil || !slices.ContainsFunc(set.Models, func(m wire.DesiredModel) bool { return m.Name == "default."+model && m.Awaited })
		})
		if len(asked) != 1 {
			return fmt.Sprintf("the nodes %q are asked for %s, want one of %q", asked, model, nodes)
		}
		node = asked[0]
		return ""
	})
	return node
}

// TestDevices: with the real scheduler, each first Pod takes its GPU only when that node has its model. The test acts as
// the hub and the peers.
func TestDevices(t *testing.T) {
	r := newIdleRegion(t)
	s := r.server
	s.chart(t, "crds.enabled=false", "steering.webhook=true")
	r.runWebhook(t, "--dir", t.TempDir(), "--tracker", r.trackerURL, "--plaintext", "--placeholders")
	s.startScheduler(t)
	const oneGPU = "{devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.nvidia.com}}]}}"
	s.applyText(t, `{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu.nvidia.com}, spec: {extendedResourceName: nvidia.com/gpu}}`)
	s.applyText(t, `{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: gpu}, spec: {spec: `+oneGPU+`}}`)
	s.addDRANode(t, "a-cpu", 0)
	s.addDRANode(t, "b-taken", 1)
	s.admitted(t, gpuServer("other", "", ""))
	s.shows(t, "b-taken", "pod", "other", "--output=jsonpath={.spec.nodeName}")
	allocations := func() string {
		return s.kubectl(t, "get", "resourceclaims", "--output=jsonpath={..status.allocation.devices.results[*].pool}")
	}

	type firstPod struct{ name, model, reference, node string }
	var pods []*firstPod
	nodes := []string{"a-cpu", "b-taken"}
	for i := range 6 {
		nodes = append(nodes, fmt.Sprint("gpu-", i))
		s.addDRANode(t, nodes[len(nodes)-1], 1)
	}
	await(t, func() string { // the webhook answers
		return lacks(s.admitted(t, vllm(required, "", "one"), "--dry-run=server"), available)
	})
	for label, metadata := range map[string]string{"first": "", "required": required} {
		for _, way := range []string{"claim", "template", "resource"} {
			p := &firstPod{name: label + "-" + way}
			p.model, p.reference = modeluse.Model{Kind: "hf", Name: "o/" + p.name}.ClaimName(), draft.Reference(draft.ID(p.name, "1"), godigest.Digest(digest))
			pods = append(pods, p)
			manifest := gpuServer(p.name, metadata, "", p.model)
			switch way {
			case "claim":
				s.applyText(t, `{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: `+p.name+`}, spec: `+oneGPU+`}`)
				manifest = vllm(metadata, "resourceClaims: [{name: gpu, resourceClaimName: "+p.name+"}]", p.model)
			case "template":
				manifest = vllm(metadata, "resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]", p.model)
			}
			s.admitted(t, strings.Replace(manifest, "name: vllm", "name: "+p.name, 1))
			s.apply(t, object(t, fmt.Sprintf(`{apiVersion: shoal.dev/v1alpha1, kind: ModelReplica, metadata: {name: default.%[1]s},
spec: {modelName: m, modelVersion: v1, reference: %q, bytes: 100, volume: CSI, claimName: %[1]s, namespaces: [default]}}`, p.model, p.reference)))
		}
	}

	chosen := map[string]bool{}
	for _, p := range pods {
		if p.node = r.fetchedOn(t, p.model, nodes); chosen[p.node] || !strings.HasPrefix(p.node, "gpu-") {
			t.Fatalf("the model of %s goes to %s, which has no free GPU", p.name, p.node)
		}
		chosen[p.node] = true
	}
	s.placeholdersOn(t, nodes[2:]...) // only keepers: an autoscaler would add a node for a placeholder
	taken := []string{"b-taken"}
	for _, p := range pods {
		if got := strings.Fields(allocations()); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(taken))) {
			t.Fatalf("before %s has its model, the GPUs of %q are taken, want %q", p.node, got, taken)
		}
		r.report(t, wire.Progress{Node: p.node, Models: []wire.ModelProgress{
			{Name: "default." + p.model, Reference: p.reference, State: "Ready", Bytes: 100, Total: 100},
		}})
		s.shows(t, "gpu-", "pod", p.name, "--output=jsonpath={.spec.nodeName}")
		if got := s.get(t, "pod", p.name, "--output=jsonpath={.spec.nodeName}"); got != p.node {
			t.Fatalf("%s starts on %s, but its model is on %s", p.name, got, p.node)
		}
		taken = append(taken, p.node)
	}
}

// TestRulesOfTheScheduler: a Pod that requires its model starts wherever it could without Shoal.
func TestRulesOfTheScheduler(t *testing.T) {
	r := newRegion(t)
	s := r.server
	s.startScheduler(t)
	for _, node := range []string{"a", "b", "c"} {
		s.addGPUNode(t, node, 1)
	}
	for _, model := range []string{"one", "two"} {
		r.create(t, model, "default")
		r.bound(t, "default", model)
	}
	r.mirrorReads(t, "")
	// Shoal does not look at host ports.
	withPort := strings.NewReplacer("image: vllm", "image: vllm, ports: [{containerPort: 80, hostPort: 80}]").Replace
	s.admitted(t, withPort(vllm("", "nodeName: a")))
	s.admitted(t, strings.Replace(vllm("", "nodeName: b"), "name: vllm", "name: equal", 1)) // b is as full as a
	s.admitted(t, gpuServer("filler", "", "nodeName: c"))
	s.admitted(t, withPort(gpuServer("port", required, "", "one")))
	if got := r.fetchedOn(t, "one", []string{"a", "b", "c"}); got != "a" {
		t.Fatalf("the first choice is %s: the test shows nothing", got)
	}
	r.controller.end(syscall.SIGKILL)
	r.has(t, "a", false, "one")
	r.startController()
	r.fetchedOn(t, "one", []string{"b"})
	s.shows(t, "on the node a, which has its models", "events", "--field-selector=reason=NodeRefused", "--output=jsonpath={.items[*].message}")
	r.has(t, "b", false, "one")
	s.shows(t, "<b>", "pod", "port", "--output=jsonpath=<{.spec.nodeName}>")

	// The scheduler preempts only on a node that has the model.
	s.applyText(t, "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}")
	await(t, func() string { // the API server knows the class only after a moment
		return lacks(s.answer(t, gpuServer("urgent", required, "priorityClassName: high, nodeSelector: {kubernetes.io/hostname: c}", "two")), "created")
	})
	r.fetchedOn(t, "two", []string{"c"})
	r.has(t, "c", false, "two")
	s.shows(t, "<c>", "pod", "urgent", "--output=jsonpath=<{.status.nominatedNodeName}>")
}
