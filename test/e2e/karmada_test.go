package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/test/cluster"
)

func skipWithoutKarmada(t *testing.T) {
	t.Helper()
	if os.Getenv("SHOAL_KARMADA") == "" {
		t.Skip("SHOAL_KARMADA is not set: run make e2e-karmada")
	}
}

// useKarmada starts Karmada without clusters, and moves a hub to it with the commands of docs/karmada.md.
func useKarmada(t *testing.T, hub *installation) *cluster.Karmada {
	t.Helper()
	k, err := cluster.StartKarmada(within(t), cluster.KarmadaConfig{
		Tools: tools, Programs: os.Getenv("SHOAL_KARMADA"), Dir: t.TempDir(), IP: cluster.MachineIP,
	})
	must(t, err)
	t.Cleanup(func() { must(t, k.Stop()) })
	page, err := os.ReadFile(filepath.Join(root, "docs/karmada.md"))
	must(t, err)
	script := string(regexp.MustCompile("(?s)# Use Karmada\n.*?```sh\n(.*?)```").FindSubmatch(page)[1])
	contexts := joinKubeconfigs(t, map[string]string{"hub": hub.cluster.Kubeconfig(cluster.Admin), "karmada": k.Kubeconfig(cluster.Admin)})
	script = strings.ReplaceAll(script, "engine.kubeconfig", filepath.Join(t.TempDir(), "engine"))
	hub.run("env", "KUBECONFIG="+contexts, "/bin/sh", "-ec", script)
	return k
}

// prints waits until the output of kubectl contains a text.
func (i *installation) prints(want string, args ...string) {
	i.t.Helper()
	err := until(within(i.t), func(ctx context.Context) error {
		if out, _ := i.command(ctx, append([]string{"kubectl"}, args...)...).CombinedOutput(); !strings.Contains(string(out), want) {
			return fmt.Errorf("kubectl %s prints %s, and not %q", strings.Join(args, " "), out, want)
		}
		return nil
	})
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
}

// TestKarmada: a running hub moves to Karmada, and delivers the example to a cluster in push mode and one in pull mode.
// A third one joins later. The one in pull mode is cut off, and comes back.
func TestKarmada(t *testing.T) {
	skipWithoutKarmada(t)
	w, s := newWorld(t), newSample(t, 4<<20, nil)
	add := func(name string, values map[string]any) *installation {
		c, client := addCluster(t, w, name, 1)
		i := newInstallation(t, c, client)
		i.prepare()
		importReader(t, c.Nodes...)
		values["cluster"], values["mirror"] = map[string]any{"name": name}, map[string]any{"reach": s.reach}
		if name == "push" {
			s.secrets(i)
		} else {
			cloudKeys(i)
		}
		i.install(values)
		return i
	}
	member := func() map[string]any {
		return map[string]any{"hub": map[string]any{"enabled": false}, "member": map[string]any{"createNamespaces": true}}
	}
	hub := add("push", map[string]any{"hub": map[string]any{"reach": s.reach}, "member": map[string]any{"createNamespaces": true}})
	pull := add("pull", member())
	reads := func(i *installation, pod string) {
		t.Helper()
		s.reads(t, i.client, reader(pod, i.cluster.Nodes[0].Name, claim(sampleName)))
	}
	shows := func(name, field, want string) {
		t.Helper()
		hub.prints(want, "get", "mdist", sampleName, fmt.Sprintf(`--output=jsonpath={.status.clusters[?(@.name=="%s")].%s}`, name, field))
	}
	isReady := func(model string) {
		hub.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+model, "--timeout=3m")
	}

	folder := t.TempDir()
	must(t, os.WriteFile(filepath.Join(folder, "config.json"), []byte("{}"), 0o644))
	hub.run("bin/shoal", "distribute", folder, "--model-name=earlier", "--clusters=push", "--timeout=3m")
	earlier := func() string {
		return hub.run("kubectl", "get", "pvc/earlier-v1", "modelreplica/default.earlier-v1", "--output=jsonpath={.items[*].metadata['uid','deletionTimestamp']}")
	}
	before := earlier()
	k := useKarmada(t, hub)
	hub.prints("lists no clusters", "get", "mdist", "earlier-v1", "--output=jsonpath={.status}")
	must(t, k.JoinPush(within(t), "push", "cn-hangzhou", hub.cluster.ControlPlane))
	must(t, k.JoinPull(within(t), "pull", "cn-beijing", pull.cluster.ControlPlane))
	if isReady("earlier-v1"); earlier() != before {
		t.Errorf("the claim and the replica were %s, and are %s", before, earlier())
	}

	hub.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	shows("push", "reference", hangzhouHost)
	shows("pull", "reference", beijingHost)
	isReady(sampleName)
	reads(hub, "first")
	reads(pull, "first")
	t.Logf("%s%s", hub.run("bin/shoal", "status", sampleName), hub.run("kubectl", "--kubeconfig", k.Kubeconfig(cluster.Admin), "get", "modeldeliveries"))

	late := add("late", member())
	must(t, k.JoinPull(within(t), "late", "cn-beijing", late.cluster.ControlPlane))
	shows("late", "reference", beijingHost)
	isReady(sampleName)
	reads(late, "first")

	must(t, k.Agents["pull"].Kill())
	shows("pull", "unreachable", "true")
	hub.run("kubectl", "patch", "mdist", sampleName, "--type=merge", "--patch", `{"spec": {"targets": {"clusters": {"namespaces": ["team"]}}}}`)
	hasClaim := []string{"get", "pvc", sampleName, "--namespace=team", "--output=jsonpath={.status.phase}"}
	late.prints("Bound", hasClaim...)
	pull.prints("NotFound", hasClaim...)
	reads(pull, "while-cut-off")
	must(t, k.Agents["pull"].Start(within(t)))
	pull.prints("Bound", hasClaim...)
	isReady(sampleName)
}
