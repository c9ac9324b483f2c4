package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestUpgradeGetsNewDefaults upgrades installations of the last release as the manual says. A user's values stay, and
// an annotated Pod either gets its model or is refused.
func TestUpgradeGetsNewDefaults(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	old := buildRelease(t, lastRelease)
	oldChart := filepath.Join(old, "charts/shoal")
	installOld := func(i *installation, flags ...string) {
		i.prepare()
		importReader(i.t, i.cluster.Nodes...)
		must(i.t, i.cluster.Nodes[0].Import(within(i.t), filepath.Join(old, "bin/shoal-image.tar")))
		i.run("kubectl", "create", "namespace", "team")
		i.helm(lastVersion, append([]string{"install", "shoal", oldChart, room}, flags...)...)
	}
	upgrade := func(i *installation, flags ...string) {
		i.helm(charts.Version(), append([]string{"upgrade", "shoal", "charts/shoal", "--reset-then-reuse-values"}, flags...)...)
	}
	const source = "hf://Acme/Tiny"
	model := newModel("tiny", 1<<20)

	t.Run("Readme", func(t *testing.T) {
		u := newFirstUser(t, 1)
		u.hub.Commit("Acme/Tiny", model.files)
		installOld(u.installation, "--set=byName.namespaces={default},byName.weights=one,byName.enforce=true",
			"--set=byName.huggingFaceEndpoint="+u.hub.HuggingFace)
		u.awaitAdmission()
		model.reads(t, u.client, annotated("default", "before", source))
		u.awaitAllPacked()
		sent := u.hub.Sent("weights-0.bin")

		upgrade(u.installation)
		u.awaitAdmission()
		online := annotated("default", "after", source+" online=true")
		model.reads(t, u.client, online)
		u.expect(u.run("kubectl", "get", "pod", online.Name, "--output=jsonpath={.spec.initContainers[*].name}"), "shoal-huggingface-")
		if again := u.hub.Sent("weights-0.bin") - sent; again != 0 {
			t.Errorf("the hub has sent %d bytes again", again)
		}
		u.refusesAnnotation("team", "byName.namespaces")
	})
	t.Run("Strict", func(t *testing.T) {
		u := newFirstUser(t, 1)
		installOld(u.installation, "--values", filepath.Join(oldChart, "platforms/strict.yaml"))
		upgrade(u.installation)
		u.refusesAnnotation("default", "hub.clusterWide=false")
		if hooks := u.run("kubectl", "get", "mutatingwebhookconfigurations", "--output=name"); strings.Contains(hooks, "shoal") {
			t.Errorf("the upgrade has added %s", hooks)
		}
	})
	t.Run("Fleet", func(t *testing.T) {
		u := newFirstUser(t, 1)
		u.hub.Commit("Acme/Tiny", model.files)
		two, client := addCluster(t, u.world, "two", 1)
		member := newInstallation(t, two, client)
		installOld(u.installation, "--set=byName.huggingFaceEndpoint="+u.hub.HuggingFace)
		installOld(member, "--set=hub.enabled=false,cluster.name=two")
		shoal := []string{"env", "KUBECONFIG=" + joinContexts(t, map[string]*cluster.Cluster{"one": u.cluster, "two": two}), "bin/shoal", "cluster"}
		u.run(append(shoal, "add", "two", "--context=two", "--hub-context=one")...)

		upgrade(member)
		upgrade(u.installation)
		u.awaitAdmission()
		model.reads(t, u.client, annotated("team", "in-hub", source))
		member.refusesAnnotation("team", "byName.registry")
		u.await(func() error { return hasWords(u.run(append(shoal, "list", "--hub-context=one")...), "two", " Ready") })
	})
}

// refusesAnnotation waits until annotated Pods of a namespace are refused.
func (i *installation) refusesAnnotation(namespace, remedy string) {
	i.t.Helper()
	i.await(func() error {
		_, err := i.tryPod(annotated(namespace, "probe", "hf://Acme/Tiny"))
		return hasWords(fmt.Sprint(err), "does not serve", remedy)
	})
}
