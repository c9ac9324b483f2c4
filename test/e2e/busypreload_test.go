package e2e

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/test/cluster"
)

// busyModelSize is 360 MiB. A node that stays at 1 MiB/s gets only half of that before a wait ends.
const busyModelSize = int(patience/time.Second) * 2 << 20

// TestBusyPreload: two nodes, whose Pods stall in bursts, preload two models in turn. One of them sends the first model to
// the other before it downloads the second. No limit outlasts the preloads, and llama.cpp answers from the second model.
//
// No Pod waits for a model during the preloads, because that would turn the throttle off.
func TestBusyPreload(t *testing.T) {
	llama := llamaFolder(t)
	w := newWorld(t)
	services := &sample{reach: map[string]string{}, registryDir: map[string]string{}}
	registry := services.registry(t, "registry", registryserver.Config{}).Addr().String()
	first, _ := pushBusyModel(t, registry+"/uploads/first:v1", 1, map[string][]byte{})
	tiny, dir := pushBusyModel(t, registry+"/uploads/tiny:v1", 2, map[string][]byte{"tiny.gguf": tinyLlama()})
	want := generate(t, llama, filepath.Join(dir, "tiny.gguf"))

	c, client := addCluster(t, w, "one", 3)
	sender, receiver, mirrorNode := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	i := newInstallation(t, c, client)
	i.prepare()
	i.install(map[string]any{
		"controller": map[string]any{"nodeSelector": onlyOn(sender)},
		"tracker":    map[string]any{"nodeSelector": onlyOn(sender)},
		"mirror": map[string]any{
			"nodeSelector": onlyOn(mirrorNode),
			"upstreams":    []map[string]string{{"name": registry, "address": "http://" + registry}},
		},
	})
	busy := []*busyNode{makeBusy(t, i, sender), makeBusy(t, i, receiver)}

	i.run("kubectl", "label", "node", sender.Name, "busy=yes")
	i.apply(fmt.Sprintf(busyDistribution, "first", registry))
	awaitBusyPreload(t, "first", busy[0])

	// A node may prefer the mirror to a busy neighbour. At this rate, the mirror can send at most a quarter of the model.
	must(t, mirrorNode.Shape(within(t), "4mbit"))
	i.run("kubectl", "label", "node", receiver.Name, "busy=yes")
	awaitBusyPreload(t, "first", busy...)
	must(t, mirrorNode.Shape(within(t), ""))
	busy[0].awaitMetric("shoal_peer_sent_bytes_total", float64(busyModelSize/2))

	i.apply(fmt.Sprintf(busyDistribution, "tiny", registry))
	awaitBusyPreload(t, "tiny", busy...)
	i.run("kubectl", "wait", "--for=jsonpath={.status.summary.preloaded}=2/2", "mdist/first", "mdist/tiny", "--timeout=3m")

	for _, n := range busy { // the Pods still stall
		for _, direction := range []string{"download", "upload", "background"} {
			n.awaitMetric(fmt.Sprintf("shoal_yield_limit_bytes_per_second{direction=%q}", direction), math.Inf(1))
		}
		n.awaitMetric("shoal_yield_running_ratio", 1)
		i.holdsOn(n.Node, first, "first")
		i.holdsOn(n.Node, tiny, "tiny")
	}
	pod := llamaPod(importLibC(t, llama, sender), llama)
	pod.Spec.NodeName = sender.Name
	if ended := run(t, client, pod, true); ended.Status.Phase != corev1.PodSucceeded {
		t.Fatalf("the Pod ended as %s\n%s", ended.Status.Phase, describe(client, pod))
	}
	if got := logs(t, client, pod); sixteenWords.FindString(got) != want {
		t.Fatalf("the Pod generated %q, want %q", got, want)
	}
}

// busyDistribution needs the name of a model, and the address of its registry.
const busyDistribution = `
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: %[1]s}
spec:
  modelName: %[1]s
  modelVersion: v1
  modelSource:
    image: {reference: "%[2]s/uploads/%[1]s:v1", insecure: true}
  targets:
    registries: [{host: "%[2]s", namespace: models, insecure: true, options: {type: Generic}}]
    clusters:
      allClusters: true
      preloadConfig: {nodeSelector: {busy: "yes"}}
`

func onlyOn(n *cluster.Node) map[string]string {
	return map[string]string{corev1.LabelHostname: n.Name}
}

// pushBusyModel adds random files until the model has busyModelSize bytes, and pushes it from the folder dir.
func pushBusyModel(t *testing.T, image string, seed byte, files map[string][]byte) (model *sample, dir string) {
	t.Helper()
	const shards = 3
	missing := busyModelSize - int((&sample{files: files}).size())
	for k := range byte(shards) {
		content := make([]byte, missing/shards+1)
		_, _ = rand.NewChaCha8([32]byte{seed, k}).Read(content) // never fails
		files[fmt.Sprintf("part-%d.data", k)] = content
	}
	dir = t.TempDir()
	for name, content := range files {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	command(t, shoalProgram(t), "push", dir, image, "--plain-http", "--state", t.TempDir())
	return &sample{files: files}, dir
}

// busyNode is a node with Pods that stall once a second, whatever the node transfers.
type busyNode struct {
	*cluster.Node
	i    *installation
	pods []*corev1.Pod
}

// makeBusy starts a Pod with bursts, and one whose bursts hit its CPU limit. It returns when the peer measures stalls.
func makeBusy(t *testing.T, i *installation, node *cluster.Node) *busyNode {
	t.Helper()
	n := &busyNode{Node: node, i: i}
	must(t, n.Shape(within(t), "1gbit")) // so that each preload lasts for several bursts, also on a fast machine
	importReader(t, node)
	for name, limits := range map[string]corev1.ResourceList{
		"bursts":  nil,
		"limited": {corev1.ResourceCPU: resource.MustParse("200m")},
	} {
		pod := appPod(name+"-"+n.Name, readerImage, n.Name, "burst")
		pod.Spec.Containers[0].Resources = corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}, Limits: limits,
		}
		n.pods = append(n.pods, run(t, i.client, pod, false))
	}
	n.awaitMetric(`shoal_yield_mode{mode="pods"}`, 1)
	n.awaitMetric(`shoal_yield_pressure_ratio{resource="cpu"}`, 0.01)
	return n
}

// awaitMetric waits until a metric of the node's peer has at least a value.
func (n *busyNode) awaitMetric(series string, least float64) {
	t := n.i.t
	t.Helper()
	err := until(within(t), func(ctx context.Context) error {
		page, err := peerPage(ctx, n.Node, "/metrics")
		if err != nil {
			return err
		}
		got, err := probe.Metric(page, series)
		if err == nil && got < least {
			err = fmt.Errorf("%s is %g, want at least %g", series, got, least)
		}
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v\n%s\n%s", n.Name, err, n.transfers(), n.i.state())
	}
}

// stalls returns how long each Pod has stalled so far.
func (n *busyNode) stalls() (all []time.Duration) {
	n.i.t.Helper()
	for _, pod := range n.pods {
		stall, err := n.CPUStall(pod)
		must(n.i.t, err)
		all = append(all, stall)
	}
	return all
}

// awaitBusyPreload waits until the nodes have a model. Their Pods have to stall meanwhile, and their peers have to
// measure the Pods.
func awaitBusyPreload(t *testing.T, model string, nodes ...*busyNode) {
	t.Helper()
	began, before := time.Now(), map[*busyNode][]time.Duration{}
	for _, n := range nodes {
		before[n] = n.stalls()
	}
	err := until(within(t), func(context.Context) error { // one deadline for all nodes
		for _, n := range nodes {
			if _, err := os.Lstat(n.Proc("root/var/lib/shoal/models/by-name/default." + model)); err != nil {
				return fmt.Errorf("%s does not have the model %s: %w", n.Name, model, err)
			}
		}
		return nil
	})
	for _, n := range nodes {
		t.Logf("%s, %.1f s after the start of the model %s:\n%s", n.Name, time.Since(began).Seconds(), model, n.transfers())
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, nodes[0].i.state())
	}
	for _, n := range nodes {
		n.awaitMetric(`shoal_yield_mode{mode="pods"}`, 1)
		for k, stall := range n.stalls() {
			stall -= before[n][k]
			t.Logf("the Pod %s has stalled for %v", n.pods[k].Name, stall.Round(time.Millisecond))
			if stall < 30*time.Millisecond { // half a burst
				t.Errorf("the Pod %s has hardly stalled, so the preload proves nothing", n.pods[k].Name)
			}
		}
	}
}

// transfers returns the metrics that show how the peer yields, and how much it has transferred.
func (n *busyNode) transfers() string {
	page, err := peerPage(within(n.i.t), n.Node, "/metrics")
	if err != nil {
		return err.Error()
	}
	var text strings.Builder
	for line := range strings.Lines(page) {
		for _, prefix := range []string{"shoal_yield_", "shoal_peer_received_", "shoal_peer_sent_"} {
			if strings.HasPrefix(line, prefix) {
				text.WriteString(line)
			}
		}
	}
	return text.String()
}
