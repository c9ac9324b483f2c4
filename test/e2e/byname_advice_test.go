package e2e

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// safetensors returns a file with one tensor of size bytes.
func safetensors(seed string, size int) []byte {
	header := fmt.Sprintf(`{"w":{"dtype":"U8","shape":[%d],"data_offsets":[0,%[1]d]}}`, size)
	data := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(seed))).Read(data) // never fails
	return slices.Concat(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), []byte(header), data)
}

// TestModelByNameAdvice: a user who copies what an Event says gets a Pod that starts.
func TestModelByNameAdvice(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	chat := &sample{files: map[string][]byte{
		"config.json":         []byte(`{"auto_map":{"AutoModel":"Acme/Code--modeling.Model"}}`),
		"chat_template.jinja": []byte("{{ messages }}"),
		"model.safetensors":   safetensors("chat", 20<<20),
	}}
	onHub := maps.Clone(chat.files)
	onHub["original/consolidated.00.pth"] = safetensors("original", 20<<20)
	u.hub.Commit("Acme/Chat", onHub)
	u.hub.Commit("Acme/Code", map[string][]byte{"modeling.py": []byte("class Model: pass\n")})
	u.install(map[string]any{"byName": map[string]any{
		"namespaces": []string{"default"}, "weights": "one", "enforce": true, "maxSize": "8Mi", "huggingFaceEndpoint": u.hub.HuggingFace,
	}})

	first := annotated("default", "first", "hf://Acme/Chat include=*.json,*.safetensors")
	create(t, u.client, first)
	_, corrected, _ := strings.Cut(hears(t, u.client, first, "chat_template.jinja", "Change the annotation"), "annotation to: ")
	u.expect(corrected, "chat_template.jinja", "hf://Acme/Code")
	u.run("kubectl", "delete", "pod", first.Name)

	second := annotated("default", "second", corrected)
	create(t, u.client, second)
	command := strings.Split(hears(t, u.client, second, "byName.maxSize"), "`")[1]
	u.run("/bin/sh", "-c", command)
	chat.awaitReader(t, u.client, second)

	chat.reads(t, u.client, annotated("default", "plain", "hf://Acme/Chat"))
	if sent := u.hub.Sent("original/consolidated.00.pth"); sent != 0 {
		t.Errorf("the hub has sent %d bytes of the second copy", sent)
	}

	// The limit has room for one version, and both run.
	u.upgrade(map[string]any{"byName": map[string]any{"maxSize": "24Mi"}})
	old := annotated("default", "old", "hf://Acme/Chat")
	old.Spec.Containers[0].Args = []string{"serve"}
	run(t, u.client, old, false)
	chat.files["model.safetensors"] = safetensors("next", 20<<20)
	chat.reads(t, u.client, annotated("default", "next", "hf://Acme/Chat@"+u.hub.Commit("Acme/Chat", chat.files)))
}

// TestModelByNameUpgrade: Pods keep the claims that the last release gave them, and nothing is downloaded again.
func TestModelByNameUpgrade(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	old := buildRelease(t, lastRelease)
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	node := u.cluster.Nodes[0]
	importReader(t, node)
	must(t, node.Import(within(t), filepath.Join(old, "bin/shoal-image.tar")))
	const weights = "model.safetensors"
	model := &sample{files: map[string][]byte{"config.json": []byte("{}"), weights: safetensors("kept", 20<<20)}}
	u.hub.Commit("Acme/Kept", model.files)
	u.helm(lastVersion, "install", "shoal", filepath.Join(old, "charts/shoal"), room,
		"--set=byName.namespaces={default},byName.huggingFaceEndpoint="+u.hub.HuggingFace)
	u.awaitAdmission()
	server := annotated("default", "server", "hf://Acme/Kept")
	server.Spec.Containers[0].Args = []string{"serve"}
	server = run(t, u.client, server, false)
	claim, sent := claimOfHubModel("Acme/Kept"), u.hub.Sent(weights)
	inodes := u.inodes(claim)
	objects := func() string { return u.run("kubectl", "get", "mdist,pvc", "--output=jsonpath={..metadata.uid}") }
	before := objects()

	u.helm(charts.Version(), "upgrade", "shoal", "charts/shoal", "--reset-then-reuse-values")
	u.awaitAdmission()
	model.reads(t, u.client, annotated("default", "same", "hf://Acme/Kept"))
	if now := objects(); now != before || u.hub.Sent(weights) != sent {
		t.Errorf("the objects were %s and are %s; the hub has sent %d bytes again", before, now, u.hub.Sent(weights)-sent)
	}

	// The README's values affect only new Pods, whose image shares the layers.
	u.upgrade(map[string]any{"byName": map[string]any{"weights": "one", "enforce": true}})
	u.await(func() error {
		if pod, err := u.tryPod(annotated("default", "probe", "hf://Acme/Kept")); err != nil || pod.Annotations[modeluse.WeightsAnnotation] == "" {
			return fmt.Errorf("admission does not record the default: %w", err)
		}
		return nil
	})
	model.reads(t, u.client, annotated("default", "one", "hf://Acme/Kept"))
	const header = 128 << 10 // packing checks that the weights are complete
	if again := u.hub.Sent(weights) - sent; again > header || u.inodes(claim) != inodes {
		t.Errorf("the hub has sent %d bytes again; the node had\n%s and has\n%s", again, inodes, u.inodes(claim))
	}
	u.expect(objects(), strings.Fields(before)...)
	u.expect(u.run("kubectl", "get", "pod", server.Name, "--output=jsonpath={.metadata.uid} {.status.phase}"), string(server.UID)+" Running")
	if events := u.run("kubectl", "get", "events", "--field-selector=reason=ModelNotMounted", "--output=name"); events != "" {
		t.Errorf("Shoal takes a Pod for one that missed admission: %s", events)
	}
}
