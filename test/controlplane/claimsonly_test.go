package controlplane

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const claimsOnly = "peer.containerd.enabled=false"

// hostPaths returns the folders of the node that any Pod of these objects has, sorted.
func hostPaths(objects map[string]chartObject) (paths []string) {
	for _, o := range objects {
		for _, v := range o.Spec.Template.Spec.Volumes {
			if v.HostPath != nil {
				paths = append(paths, v.HostPath.Path)
			}
		}
	}
	slices.Sort(paths)
	return paths
}

// TestChartForClaimsOnly: no Pod gets more of the node than claims need, whatever the other values of containerd are.
func TestChartForClaimsOnly(t *testing.T) {
	t.Parallel()
	want := []string{"/sys/fs/cgroup", "/var/lib/kubelet/plugins_registry", "/var/lib/kubelet/pods", "/var/lib/shoal"}
	for _, flag := range []string{"--set=hub.packer=job", "--set=peer.containerd.configure=false", "--values=" + chart + "/platforms/k3s.yaml"} {
		out, objects := render(t, chart, "--set="+claimsOnly, flag)
		if got := hostPaths(objects); !slices.Equal(got, want) {
			t.Errorf("%s: Pods have the folders %v, want %v", flag, got, want)
		}
		if strings.Contains(out, "--containerd-") {
			t.Errorf("%s: a container has a flag for containerd", flag)
		}
	}
}

// TestSwitchToClaimsOnly: peers give up containerd's folders only after all nodes have restored containerd.
func TestSwitchToClaimsOnly(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	refused := func(values, advice string) {
		t.Helper()
		out, err := helm(t, s.kubeconfig, "upgrade", "shoal", chart, "--namespace", shoalNS, "--set", values)
		if err == nil || !strings.Contains(out, advice) {
			t.Fatalf("%s is not refused with %q: %v\n%s", values, advice, err, out)
		}
	}
	peers := func(verb string, args ...string) string {
		return s.kubectl(t, append([]string{verb, "--namespace", shoalNS, "daemonset", "shoal-peer"}, args...)...)
	}
	restoredNodes := func(n int) {
		peers("patch", "--subresource=status", "--type=merge", "--patch", fmt.Sprintf(
			`{"status": {"observedGeneration": %s, "desiredNumberScheduled": 3, "updatedNumberScheduled": 3, "numberReady": %d}}`,
			peers("get", "--output=jsonpath={.metadata.generation}"), n))
	}
	s.chart(t, "crds.enabled=false")
	refused(claimsOnly, "--set peer.containerd.restore=true")
	refused("peer.containerd.restore=true", "peer.containerd.enabled is not false")

	s.chart(t, "crds.enabled=false", claimsOnly, "peer.containerd.restore=true")
	args := peers("get", "--output=jsonpath={.spec.template.spec.initContainers[*].args}")
	for _, want := range []string{"uninstall", "--containerd-config=auto", "--containerd-socket=/run/containerd/containerd.sock"} {
		if !strings.Contains(args, want) {
			t.Errorf("the init containers lack %s: %s", want, args)
		}
	}
	refused(claimsOnly, "rollout status daemonset shoal-peer")
	restoredNodes(2)
	refused(claimsOnly, "rollout status daemonset shoal-peer")
	restoredNodes(3)
	s.chart(t, "crds.enabled=false", claimsOnly)
	s.chart(t, "crds.enabled=false", claimsOnly) // later upgrades do not wait for nodes
}
