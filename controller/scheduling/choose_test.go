package scheduling

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// A Pod gets a node wherever the scheduler could start it without Shoal. The node has 8 CPUs and 2 GPUs.
func TestChoose(t *testing.T) {
	requests := func(list string) string { return "containers: [{resources: {requests: {" + list + "}}}]" }
	gpus, cpus := requests("nvidia.com/gpu: 2"), requests("cpu: 4")
	for name, c := range map[string]struct{ running, waiting, want string }{
		"room":                            {cpus, cpus, "node"},
		"resources of a whole Pod":        {"resources: {requests: {cpu: 6}}", cpus, ""},
		"and of the waiting one":          {cpus, "resources: {requests: {cpu: 6}}", ""},
		"an init container":               {"initContainers: [{resources: {requests: {cpu: 6}}}]", cpus, ""},
		"overhead":                        {cpus + ", overhead: {cpu: 1}", cpus, ""},
		"the same priority":               {gpus, gpus, ""},
		"a higher priority":               {gpus, gpus + ", priority: 1", "hidden"},
		"a Pod that only holds room":      {gpus + ", priority: -10", gpus, "hidden"},
		"it never preempts":               {gpus, gpus + ", priority: 1, preemptionPolicy: Never", ""},
		"an extender's resource":          {"", requests("nvidia.com/gpu: 1, nvidia.com/gpumem: 8000"), "guessed"},
		"the GPU beside it is taken":      {gpus, requests("nvidia.com/gpu: 1, nvidia.com/gpumem: 8000"), ""},
		"the GPU of a pool that is empty": {"", requests("cpu: 1, amd.com/gpu: 1"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			var running, waiting corev1.Pod
			for pod, spec := range map[*corev1.Pod]string{&running: "nodeName: a, " + c.running, &waiting: c.waiting} {
				if err := yaml.UnmarshalStrict([]byte("{"+spec+"}"), &pod.Spec); err != nil {
					t.Fatal(err)
				}
			}
			_, _ = podview.Trim(&running)
			node := gpuNode("a")
			node.Status.Allocatable[corev1.ResourceCPU] = resource.MustParse("8")
			got := newChooser([]corev1.Node{node}, []corev1.Pod{running}).
				choose(t.Context(), &waiting, needsOf(&waiting), func(*corev1.Node) int { return 1 })
			if (got.node != nil) != (c.want != "") || got.hiddenRoom != (c.want == "hidden") || got.guessed != (c.want == "guessed") {
				t.Errorf("a node: %t, hidden room: %t, guessed: %t; want %q", got.node != nil, got.hiddenRoom, got.guessed, c.want)
			}
		})
	}
}
