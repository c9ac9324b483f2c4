package e2e

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// releaseWithRules2 is the last release whose packing rules are 2.
const releaseWithRules2, versionWithRules2 = "bbdf875c", "v0.4.0"

// TestUpgradeOfPackingRules: an upgrade changes no model and reads no weights again. A refresh applies
// the new rules at the same commit, and the models still work after a rollback.
func TestUpgradeOfPackingRules(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	old := buildRelease(t, releaseWithRules2)
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	node := u.cluster.Nodes[0]
	importReader(t, node)
	must(t, node.Import(within(t), filepath.Join(old, "bin/shoal-image.tar")))
	const size = 20 << 20
	byRules2 := &sample{files: map[string][]byte{"config.json": []byte("{}"), "model.safetensors": safetensors("speech", size)}}
	byRules3 := &sample{files: maps.Clone(byRules2.files)}
	byRules3.files["model.bin"] = safetensors("ctranslate2", size)
	onHub := maps.Clone(byRules3.files)
	onHub["pytorch_model.bin"] = safetensors("copy", size)
	source := "hf://Acme/Speech@" + u.hub.Commit("Acme/Speech", onHub) + " weights=one"
	models, err := modeluse.Parse(source)
	must(t, err)
	name := models[0].ClaimName()
	u.helm(versionWithRules2, "install", "shoal", filepath.Join(old, "charts/shoal"), room,
		"--set=byName.namespaces={default},byName.huggingFaceEndpoint="+u.hub.HuggingFace)
	u.awaitAdmission()
	byRules2.reads(t, u.client, annotated("default", "before", source))
	state := func() string {
		return u.run("kubectl", "get", "mdist,pvc", "--output=jsonpath={..metadata.uid} {..status.digest} {..status.packingRules}")
	}
	before, sent := state(), u.hub.Sent("model.safetensors")

	u.helm(charts.Version(), "upgrade", "shoal", "charts/shoal", "--reset-then-reuse-values")
	u.awaitAdmission()
	byRules2.reads(t, u.client, annotated("default", "upgraded", source))
	if now, again := state(), u.hub.Sent("model.safetensors")-sent; now != before || again != 0 {
		t.Errorf("the objects were %s and are %s; the hub has sent %d bytes again", before, now, again)
	}

	u.expect(u.run("bin/shoal", "refresh", name), "the packing rules 3 choose other files")
	refreshed := annotated("default", "refreshed", source)
	byRules3.reads(t, u.client, refreshed)
	u.expect(u.run("bin/shoal", "status", name), "Left out:", "pytorch_model.bin")
	u.expect(u.run("bin/shoal", "refresh", name), "has not moved")
	u.expect(u.run("bin/shoal", "refresh", "--undo", name), "the packing rules 2 choose other files")
	byRules2.reads(t, u.client, annotated("default", "undone", source))

	t.Log("an idle model")
	u.upgrade(map[string]any{"byName": map[string]any{"idleTime": "5s"}})
	u.run("kubectl", "delete", "pods", "--all")
	u.freeUnused(name)
	u.expect(u.run("bin/shoal", "refresh", name), "the packing rules 3 choose other files")
	u.awaitAdmission()
	server := annotated("default", "server", source)
	server.Spec.Containers[0].Args = []string{"serve"}
	hears(t, u.client, run(t, u.client, server, false), "pytorch_model.bin", "weights=all")
	byRules3.reads(t, u.client, annotated("default", "woken", source))

	t.Log("a rollback")
	sent = u.hub.Sent("model.safetensors")
	u.helm(versionWithRules2, "rollback", "shoal", "1")
	u.awaitAdmission()
	byRules3.reads(t, u.client, annotated("default", "rolled-back", source))
	if !strings.Contains(u.run("kubectl", "exec", server.Name, "--", "/testapp", "digests", "/shoal/huggingface/models--Acme--Speech/files/"), "model.bin") {
		t.Error("the running Pod has lost its files")
	}
	if again := u.hub.Sent("model.safetensors") - sent; again != 0 {
		t.Errorf("the hub has sent %d bytes after the rollback", again)
	}
}
