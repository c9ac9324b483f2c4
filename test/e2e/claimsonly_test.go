package e2e

import (
	"strings"
	"testing"
)

// TestClaimsOnly takes containerd from the peers of an installation that has used it, in the documented steps.
func TestClaimsOnly(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	p := &imageVolumes{platform: newPlatform(t, platformConfig{nodes: 1})}
	node := p.cluster.Nodes[0]
	must(t, node.Trust(within(t), p.models))
	settings := func() string {
		return p.run(node.Inside("/bin/sh", "-ec", "find /etc/containerd -type f -exec sha256sum {} + | sort")...)
	}
	before := settings()
	p.install(p.values(map[string]any{"mirror": map[string]any{"reach": p.sample.reach}}))
	p.createSecrets()
	image := p.preload("v1")
	p.awaitLeases(1)
	if settings() == before {
		t.Fatal("the peer has not configured containerd")
	}

	upgrade := []string{"helm", "upgrade", "shoal", "charts/shoal", "--namespace", shoalNS, "--reset-then-reuse-values", "--set=peer.containerd.enabled=false"}
	p.expect(p.fails(upgrade...), "peer.containerd.restore=true")
	for _, restore := range []string{"true", "false"} {
		p.run(append(upgrade, "--set=peer.containerd.restore="+restore)...)
		t.Log(p.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset", "shoal-peer", "--timeout=3m"))
	}
	if after := settings(); after != before {
		t.Errorf("containerd's settings are not restored:\n%s", difference(before, after))
	}
	p.awaitLeases(0)
	p.says("v1", "Preloaded", "second copy", "--containerd-socket")
	p.sample.reads(t, p.client, p.reader("image", node, image))
	uploaded := newModel("uploaded", 1<<20)
	p.run("bin/shoal", "distribute", uploaded.folder(t, "uploaded"), "--timeout=3m")
	uploaded.reads(t, p.client, reader("claim", node.Name, claim("uploaded-v1")))

	p.helmUninstall()
	if left := p.run(node.Inside("ls", "/var/lib/shoal")...); strings.TrimSpace(left) != "built-in-registry" {
		t.Errorf("after the uninstallation, the node has %s", left)
	}
}
