package doctor

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const platforms = "../../../../charts/shoal/platforms/"

func strictConfig(t *testing.T) *Config {
	t.Helper()
	values, err := ReadValues([]string{platforms + "k3s.yaml", platforms + "strict.yaml"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &Config{Values: values}
}

// TestStrictProbes: probes go to no node without a peer, and get no folder that peers lack.
func TestStrictProbes(t *testing.T) {
	cfg := strictConfig(t)
	nodes := []corev1.Node{linuxNode("gpu", "")}
	for _, role := range []string{"control-plane", "master", "etcd"} {
		n := linuxNode(role, "")
		if n.Labels["node-role.kubernetes.io/"+role] = "true"; !isControlPlane(&n) {
			t.Errorf("%s is no control plane", role)
		}
		nodes = append(nodes, n)
	}
	if chosen := peerNodes(nodes, &cfg.Values); len(chosen) != 1 || chosen[0].Name != "gpu" {
		t.Errorf("peers would run on %v", chosen)
	}
	nodes[0].Status.NodeInfo.ContainerRuntimeVersion = "containerd://2.2.0"
	pod := probePod(cfg, &nodes[0], nil).Spec
	var folders []string
	for _, v := range pod.Volumes {
		if v.EmptyDir == nil {
			folders = append(folders, v.HostPath.Path)
		}
	}
	if want := []string{"/var/lib/shoal", "/var/lib/kubelet/pods"}; !slices.Equal(folders, want) {
		t.Errorf("a probe mounts %q, want %q", folders, want)
	}
	if args := strings.Join(pod.Containers[0].Args, " "); strings.Contains(args, "containerd") || strings.Contains(args, "7073") {
		t.Errorf("a probe checks containerd: %s", args)
	}
}

func TestProbeWithoutItsFolder(t *testing.T) {
	for volume, want := range map[string]string{podsVolume: "peer.kubeletDir", modelsVolume: "peer.dir"} {
		f := &facts{}
		f.probes.value = []probe{{node: linuxNode("n1", ""), failure: `MountVolume.SetUp failed for volume "` + volume + `" : no`}}
		var r Report
		if judgeProbes(&r, strictConfig(t), f); r.Count(Error) != 1 || !strings.Contains(r.Findings[0].Do, want) {
			t.Errorf("%+v, want %s", r.Findings, want)
		}
	}
}

// TestLaterAffinityReplaces: as in Helm, a later file replaces a list as a whole, and null removes the value.
func TestLaterAffinityReplaces(t *testing.T) {
	const byName = `{nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
  {matchFields: [{key: metadata.name, operator: In, values: [cp]}]}]}}}`
	node := linuxNode("cp", "")
	node.Labels["node-role.kubernetes.io/control-plane"] = ""
	for _, affinity := range []string{byName, "null"} {
		later := strings.NewReader("peer: {affinity: " + affinity + "}")
		v, err := ReadValues([]string{platforms + "strict.yaml", "-"}, later)
		if err != nil || len(peerNodes([]corev1.Node{node}, &v)) != 1 {
			t.Errorf("%s: %v, %v", affinity, v.Peer.Affinity, err)
		}
	}
}
