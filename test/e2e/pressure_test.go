package e2e

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestMemoryPressure: Pods use so much of a node's memory that a model no longer fits. The node never reports
// MemoryPressure, and no Pod is evicted. When the Pods have ended, the model is in memory again.
func TestMemoryPressure(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	const memory = 8 << 30 // of all Pods of the node: the mirror has a copy of the model in memory, too
	w := newWorld(t)
	s := newSample(t, 512<<20, nil)
	c, client := addCluster(t, w, "one", 1)
	n := c.Nodes[0]
	if err := n.LimitPods(within(t), memory); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitReady(within(t), true); err != nil {
		t.Fatal(err)
	}
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, n)
	s.secrets(i)
	i.install(map[string]any{"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach}})
	i.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	i.run("kubectl", "wait", "--for=condition=Preloaded", "modeldistribution/"+sampleName, "--timeout=3m")
	getsCached(t, n, sampleName)

	// Files that were used twice count as used memory.
	for range 2 {
		if _, err := n.Run(within(t), "sh", "-c", "find /var/lib/shoal -ignore_readdir_race -type f -size +1M -exec cat {} + >/dev/null"); err != nil {
			t.Fatal(err)
		}
	}
	used, err := n.PodMemory()
	if err != nil {
		t.Fatal(err)
	}
	// First the Pods use the free memory, except for a little less than the kubelet's threshold of 100 MiB. Then they
	// use the memory that the model occupies.
	for k, size := range []int64{max(0, memory-used-64<<20), 1 << 30, 1 << 30} {
		pod := appPod(fmt.Sprintf("taker%d", k), readerImage, n.Name, "take", strconv.FormatInt(size, 10))
		run(t, client, pod, false)
		err := until(within(t), func(context.Context) error {
			if !strings.Contains(logs(t, client, pod), "taken") {
				return errors.New("the Pod has not taken its memory yet")
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%v\n%s", err, describe(client, pod))
		}
		noPressure(t, client, n)
		t.Logf("Pods have taken %d MiB more: %.0f %% of the model are in memory", size>>20, 100*cached(t, n, sampleName))
	}
	i.run("kubectl", "delete", "pods", "taker0", "taker1", "taker2")
	getsCached(t, n, sampleName)
}

// noPressure watches the node for 35 seconds. Its kubelet checks the memory every 10 seconds.
func noPressure(t *testing.T, client kubernetes.Interface, n *cluster.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second)
	defer cancel()
	_ = wait.PollEvery(ctx, time.Second, func(context.Context) error { // it ends with ctx
		node, err := client.CoreV1().Nodes().Get(within(t), n.Name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range node.Status.Conditions {
			if c.Type == corev1.NodeMemoryPressure && c.Status != corev1.ConditionFalse {
				t.Fatalf("MemoryPressure is %s: %s", c.Status, c.Message)
			}
		}
		pods, err := client.CoreV1().Pods("").List(within(t), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range pods.Items {
			if p.Status.Reason == "Evicted" {
				t.Fatalf("the Pod %s was evicted: %s", p.Name, p.Status.Message)
			}
		}
		return errors.New("the kubelet looks again")
	})
}
