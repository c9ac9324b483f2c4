package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/test/cluster"
)

// registryPatience replaces the ten minutes for which the built-in registry waits for its node.
const registryPatience = 5 * time.Second

// TestDrainKeepsUploads: the node with the built-in registry's disk is drained, and later deleted, while that disk has the
// only copy of a model. Shoal waits until the node is back, or a person gives the model up.
func TestDrainKeepsUploads(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 3)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	empty := u.cluster.Nodes[0]
	u.allowServices(empty)
	for _, n := range u.cluster.Nodes[1:] {
		u.run("kubectl", "label", "node", n.Name, "disk=large")
	}
	controller := onServiceNodes()
	controller["extraArgs"] = []string{"--built-in-registry-patience=" + registryPatience.String()}
	u.install(map[string]any{
		"controller": controller, "tracker": onServiceNodes(), "mirror": onServiceNodes(),
		"registry": map[string]any{"nodeSelector": map[string]string{"disk": "large"}},
	})
	onHub, uploaded := newModel("on the hub", 1<<20), newModel("uploaded", 20<<20)
	u.hub.Commit("team/packed", onHub.files)
	u.run("bin/shoal", "distribute", "hf://team/packed")

	t.Log("a model that can be packed again does not keep the registry on a drained node")
	first := u.registryNode()
	u.drain(first)
	node := u.awaitRegistryLeaves(first)
	u.awaitStored(1<<20, 2<<20)
	u.run("kubectl", "uncordon", first.Name)

	t.Log("an upload does")
	upload := []string{"bin/shoal", "distribute", uploaded.folder(t, "uploaded")}
	u.run(upload...)
	claimUID := u.registryClaim()
	u.drain(node)
	u.awaitRegistryWaits(node.Name + ", which is cordoned")
	u.awaitCondition("packed-v1", "Healthy", "False", node.Name, "kubectl uncordon "+node.Name)
	u.expect(u.run("bin/shoal", "explain", "uploaded-v1"), node.Name, "only copy", "kubectl delete pvc")
	u.run("kubectl", "uncordon", node.Name)
	uploaded.reads(t, u.client, reader("after-drain", empty.Name, claim("uploaded-v1")))
	u.awaitCondition("uploaded-v1", "Healthy", "True")

	t.Log("also if the node is deleted, and comes back with its disk")
	losePower(t, node)
	u.run("kubectl", "delete", "node", node.Name)
	u.awaitRegistryWaits(node.Name + ", which is deleted")
	must(t, node.Boot(within(t)))
	must(t, node.AwaitReady(within(t), true))
	u.run("kubectl", "label", "node", node.Name, "disk=large")
	u.awaitCondition("uploaded-v1", "Healthy", "True")
	u.awaitStored(21<<20, 23<<20)
	u.expect(u.registryClaim(), claimUID)

	t.Log("the command in the status gives the upload up")
	u.drain(node)
	status := u.awaitRegistryWaits(node.Name + ", which is cordoned")
	u.run(strings.Fields(regexp.MustCompile(`kubectl delete [^,]+`).FindString(status))...)
	u.awaitRegistryLeaves(node)
	u.awaitCondition("uploaded-v1", "Ready", "False", "upload the same files again")
	u.run(upload...)
	onHub.reads(t, u.client, reader("packed-again", empty.Name, claim("packed-v1")))

	t.Log("an uninstallation keeps it")
	u.run("kubectl", "uncordon", node.Name)
	u.run("kubectl", "delete", "pod", "after-drain", "packed-again")
	said := u.run("helm", "uninstall", "shoal", "--namespace", shoalNS, "--wait")
	u.expect(said, "stay on the node "+first.Name, "delete the folder /var/lib/shoal/built-in-registry")
	u.awaitStored(21<<20, 23<<20)
}

func (i *installation) drain(n *cluster.Node) {
	i.t.Helper()
	i.run("kubectl", "drain", n.Name, "--ignore-daemonsets", "--delete-emptydir-data")
}

// registryClaim returns the UID of the built-in registry's claim.
func (i *installation) registryClaim() string {
	i.t.Helper()
	return i.run("kubectl", "get", "pvc", "shoal-registry", "--namespace", shoalNS, "--output=jsonpath={.metadata.uid}")
}

// awaitRegistryLeaves returns the node whose disk the built-in registry uses instead of that of from.
func (i *installation) awaitRegistryLeaves(from *cluster.Node) (to *cluster.Node) {
	i.t.Helper()
	i.await(func() error {
		if to = i.registryNode(); to == from {
			return fmt.Errorf("the registry waits for %s", from.Name)
		}
		return nil
	})
	return to
}

// awaitRegistryWaits returns the condition Healthy of the uploaded model once it says why the registry waits. The
// controller says that only after the Pod has waited for 15 s, so registryPatience has long passed.
func (i *installation) awaitRegistryWaits(why string) string {
	i.t.Helper()
	i.awaitCondition("uploaded-v1", "Healthy", "False", why, "only copy", "upload this model again")
	return i.condition("uploaded-v1", "Healthy")
}
