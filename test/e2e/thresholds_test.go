package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/test/cluster"
)

const hardThreshold, softThreshold, minimumReclaim = 2 << 30, 2560 << 20, 64 << 20

// TestEvictionThreshold: the kubelet evicts Pods below 2 GiB. Pods take so much memory that less would be available if a
// model counted as used memory. The peer prevents that, with the kubelet's answer and without it. With a fixed reserve of
// 1 GiB, it does not.
func TestEvictionThreshold(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	p := newPlatform(t, platformConfig{nodes: 1})
	n := p.cluster.Nodes[0]
	podsAvailable := p.raiseThresholds(n)
	p.sample.setShards(4, 256<<20)
	p.install(p.values(map[string]any{"peer": map[string]any{"extraArgs": []string{"--no-yield"}}})) // the machine may be busy
	p.createSecrets()
	p.applyModel(sampleName, "v1", "preloadConfig: {}")
	p.await("Preloaded", sampleName)

	squeeze := func() {
		t.Helper()
		p.run("kubectl", "delete", "pods", "--all", "--timeout=1m")
		// The mirror's copy leaves the memory, too.
		p.run(n.Inside("sh", "-c", `find /var/lib -xdev -ignore_readdir_race -type f -size +200M \
  -exec sync {} \; -exec dd if={} iflag=nocache count=0 status=none \;`)...)
		besideModel := podsAvailable() - p.sample.size()
		getsCached(t, n, sampleName) // the peer has to read the pages, so that they are charged to the Pods
		for range 3 {                // files that were used twice count as used memory
			p.run(n.Inside("sh", "-c", "cat /var/lib/shoal/models/by-name/default."+sampleName+"/* >/dev/null")...)
		}
		t.Logf("%d MiB are available to Pods, and %d MiB if the model counts", podsAvailable()>>20, besideModel>>20)
		// In two steps, because the peer needs a second.
		for k, size := range []int64{besideModel - hardThreshold - 512<<20, 1 << 30} {
			pod := run(t, p.client, appPod(fmt.Sprint("taker", k), readerImage, n.Name, "take", fmt.Sprint(size)), false)
			must(t, until(within(t), func(ctx context.Context) error {
				// The usual column STATUS has the container's reason, which is Error after an eviction.
				const reasons = "kubectl get pods -o custom-columns=NAME:.metadata.name,PHASE:.status.phase,REASON:.status.reason"
				out, _ := p.command(ctx, "/bin/sh", "-c", "kubectl logs "+pod.Name+"; "+reasons).CombinedOutput()
				if !strings.Contains(string(out), "taken") && !strings.Contains(string(out), "Evicted") {
					return fmt.Errorf("the Pod has not taken its memory yet: %s", out)
				}
				return nil
			}))
			t.Logf("Pods have taken %d MiB more: %d MiB are available", size>>20, podsAvailable()>>20)
		}
	}

	p.knowsThreshold(n, "kubelet", softThreshold+minimumReclaim)
	squeeze()
	noPressure(t, p.client, n)

	p.run("kubectl", "delete", "pods", "--all", "--timeout=1m")
	p.run("kubectl", "delete", "clusterrolebinding", "shoal-peer")
	p.run("kubectl", "--namespace", shoalNS, "rollout", "restart", "daemonset/shoal-peer")
	p.knowsThreshold(n, "allocatable", hardThreshold)
	squeeze()
	noPressure(t, p.client, n)
	p.awaitNodeEvent(n, "403 Forbidden", "--memory-reserve")

	p.run("kubectl", "delete", "pods", "--all", "--timeout=1m")
	p.upgrade(map[string]any{"peer": map[string]any{"extraArgs": []string{"--no-yield", "--memory-reserve=1GiB"}}})
	p.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=2m")
	squeeze()
	p.run("kubectl", "wait", "--for=condition=MemoryPressure", "node/"+n.Name, "--timeout=1m")
}

// raiseThresholds also makes the kubelet check the rights of its callers. It returns a function that computes the
// kubelet's allocatableMemory.available.
func (p *platform) raiseThresholds(n *cluster.Node) (podsAvailable func() int64) {
	t := p.t
	t.Helper()
	const limit, file = 7 << 30, "/etc/kubernetes/kubelet.yaml"
	must(t, n.LimitPods(within(t), limit))
	// The API server of a test cluster shows no certificate to kubelets.
	p.run("kubectl", "create", "clusterrolebinding", "logs", "--clusterrole=system:kubelet-api-admin", "--user=system:anonymous")
	config := strings.NewReplacer(
		`memory.available: "100Mi"`, fmt.Sprintf(`memory.available: "%d"`, hardThreshold),
		"webhook: {enabled: false}", "webhook: {enabled: true}",
		"mode: AlwaysAllow", "mode: Webhook, webhook: {cacheAuthorizedTTL: 1s}",
	).Replace(p.run(n.Inside("cat", file)...)) + fmt.Sprintf(`
evictionSoft: {memory.available: "%d"}
evictionSoftGracePeriod: {memory.available: 1m}
evictionMinimumReclaim: {memory.available: "%d"}
`, softThreshold, minimumReclaim)
	must(t, errors.Join(n.WriteFile(within(t), file, config), n.Kubelet.Stop(), n.Kubelet.Start(within(t))))
	must(t, n.AwaitReady(within(t), true))

	group := regexp.MustCompile(`cgroupRoot: (\S+)`).FindStringSubmatch(config)[1]
	stat, field := filepath.Join("/sys/fs/cgroup/memory", group, "kubepods/memory.stat"), "total_inactive_file"
	if !exists(stat) {
		stat, field = filepath.Join("/sys/fs/cgroup", group, "kubepods/memory.stat"), "inactive_file"
	}
	return func() int64 {
		used, err := n.PodMemory()
		must(t, err)
		text, err := os.ReadFile(stat)
		must(t, err)
		inactive, err := strconv.ParseInt(string(regexp.MustCompile(`(?m)^` + field + ` (\d+)`).FindSubmatch(text)[1]), 10, 64)
		must(t, err)
		return limit - used + inactive
	}
}

// knowsThreshold waits until the node's peer has the threshold from a source.
func (p *platform) knowsThreshold(n *cluster.Node, source string, want float64) {
	p.t.Helper()
	p.eventually(func(ctx context.Context) error {
		got, err := p.metric(ctx, n, `shoal_peer_eviction_threshold_bytes{source="`+source+`"}`)
		if err == nil && got != want {
			return fmt.Errorf("the threshold from the source %s is %.0f, want %.0f", source, got, want)
		}
		return err
	})
}
