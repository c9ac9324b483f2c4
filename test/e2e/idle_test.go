package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

// TestIdleKeepsCommit: a signed model without Pods survives an outage of its source. It then makes room, its branch moves,
// and a new Pod gets the first
// commit. The hub signs only what the branch has, so that signature must be the first one.
func TestIdleKeepsCommit(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u, key := newFirstUser(t, 1), signaturetest.NewKey(t)
	u.prepare()
	u.importShell()
	u.run("kubectl", "create", "secret", "generic", "hub-key", "-n", shoalNS, "--from-literal=cosign.key="+key.Private)
	own := []string{"default"}
	u.install(map[string]any{
		"byName": map[string]any{"namespaces": own, "huggingFaceEndpoint": u.hub.HuggingFace, "idleTime": "5s", "undoTime": "0s"},
		"signatures": map[string]any{
			"rules": []map[string]any{{"namespaces": own, "keys": []string{key.Public}}},
			"signing": map[string]any{
				"keySecret": "hub-key", "namespaces": own, "sources": []string{"hf://Acme/* endpoint=" + u.hub.HuggingFace},
			},
		},
	})
	u.awaitAdmission()
	b, name := movedBranch{firstUser: u, t: t, namespace: "default"}, claimOfHubModel(movedModel)
	idlesOut := func() {
		t.Helper()
		b.kubectl("delete", "pods", "--all")
		b.freeUnused(name)
		b.awaitCommits(0)
		b.expect(b.fails("kubectl", "get", "pvc", name), "NotFound")
	}

	first := b.commit("first", commitSize)
	b.starts("friday", first)
	b.kubectl("delete", "pods", "--all")
	b.kubectl("wait", `--for=jsonpath={.metadata.annotations.shoal\.dev/idle}=unused`, "mdist/"+name, "--timeout=3m")
	b.hubFault.Store(new(func(*http.Request) faults.Fault { return faults.Fault{Status: http.StatusServiceUnavailable} }))
	b.starts("during-outage", first)
	b.hubFault.Store(nil)
	idlesOut()
	b.expect(b.run("bin/shoal", "explain", name), "No Pod uses it", first.id)
	second := b.commit("second", commitSize)
	kill(t, b.world, "controller") // it forgets which images it has proven
	b.awaitAdmission()
	b.starts("monday", first)
	b.awaitCondition(name, "Signed", "True")

	t.Log("refresh")
	onFirst := "Pods that still have " + first.id + ": default/monday"
	b.expect(b.run("bin/shoal", "refresh", movedSource), "from "+first.id+" to "+second.id, onFirst, "--undo")
	b.starts("refreshed", second)
	b.awaitCommits(2)
	doctor, _ := b.command(within(t), "bin/shoal", "doctor").CombinedOutput() // it may dislike this machine
	b.expect(string(doctor), "default/monday", "--undo")

	t.Log("the node repairs the old commit")
	b.run("kubectl", "--namespace", shoalNS, "delete", "pod", "shoal-mirror-0") // with its cache
	const damage = `file=$(find /var/lib/shoal/models -name weights-0.bin -exec sha256sum {} + | grep -m1 $0 | cut -c67-) &&
printf damaged | dd conv=notrunc of="$file"`
	sum := fmt.Sprintf("%x", sha256.Sum256(first.files["weights-0.bin"]))
	_, err := b.cluster.Nodes[0].Run(within(t), "sh", "-c", damage, sum)
	must(t, err)
	b.await(func() error {
		return hasWords(b.kubectl("exec", "monday", "--", "/bin/sh", "-c", "/bin/sha256sum $SHOAL_MODEL/* || true"), sum)
	})

	t.Log("undo")
	sent := b.hub.Sent("weights-0.bin")
	b.expect(b.run("bin/shoal", "refresh", "--undo", movedSource), "from "+second.id+" to "+first.id, "default/refreshed")
	b.starts("undone", first)
	b.has("refreshed", second)
	if more := b.hub.Sent("weights-0.bin") - sent; more > 0 {
		t.Errorf("the source has sent %d bytes for the undo", more)
	}

	t.Log("the source loses the commit of an idle model")
	idlesOut()
	b.commit("third", commitSize)
	b.hub.Squash(movedModel)
	never(t, b.client, annotated("default", "too-late", movedSource), "shoal refresh --namespace default "+name, first.id)
	fourth := b.commit("fourth", commitSize)
	b.expect(b.run("bin/shoal", "refresh", "--namespace", "default", name), "from "+first.id+" to "+fourth.id)
	b.starts("after-refresh", fourth)
}
