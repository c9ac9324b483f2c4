package controlplane

import "testing"

// TestFastNodesValues: the file raises the requests for CPU. It keeps those for memory, and sets no limit.
func TestFastNodesValues(t *testing.T) {
	t.Parallel()
	platform := "--values=" + chart + "/platforms/eks.yaml"
	_, usual := render(t, chart, platform)
	_, fast := render(t, chart, platform, "--values="+chart+"/platforms/fast-nodes.yaml")
	for name, cpu := range map[string]string{
		"DaemonSet/shoal-peer": "7", "StatefulSet/shoal-mirror": "6",
		"Deployment/shoal-controller": "3", "StatefulSet/shoal-registry": "3",
	} {
		if _, ok := fast[name]; !ok {
			t.Fatalf("the chart has no %s", name)
		}
		before := usual[name].Spec.Template.Spec.Containers[0].Resources
		got := fast[name].Spec.Template.Spec.Containers[0].Resources
		if got.Requests.Cpu().String() != cpu || !got.Requests.Memory().Equal(*before.Requests.Memory()) || len(got.Limits) > 0 {
			t.Errorf("%s has %v, want %s CPUs and the memory of %v", name, got, cpu, before)
		}
	}
}
