package controlplane

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// reporters report to the tracker every second, like running mirrors and peers.
type reporters struct {
	mu      sync.Mutex
	reports map[string]wire.Progress
}

func (r *region) startReporters(t *testing.T) *reporters {
	t.Helper()
	all := &reporters{reports: map[string]wire.Progress{}}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { all.run(t.Context(), r) })
	return all
}

func (all *reporters) run(ctx context.Context, r *region) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		all.mu.Lock()
		for _, report := range all.reports {
			_ = r.tracker.Report(ctx, report) // it is repeated
		}
		all.mu.Unlock()
	}
}

// set starts or changes the reports of a node.
func (all *reporters) set(node string, models []wire.ModelProgress, problems ...wire.Problem) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.reports[node] = wire.Progress{Node: node, Models: models, Problems: problems}
}

func (all *reporters) stop(node string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.reports, node)
}

// TestReadyNeverLies: each problem appears in the status and in shoal explain with what corrects it, and disappears.
func TestReadyNeverLies(t *testing.T) {
	r := newRegion(t)
	all := r.startReporters(t)
	r.put(folder, modelFiles(1, 1<<10))
	for _, node := range []string{"n1", "n2", "without-shoal"} {
		r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": node, "labels": map[string]string{"pool": "gpu"}}})
	}
	r.server.create(t, small(t, "one"))
	md := r.server.until(t, "one", "Distributed", isTrue(v1alpha1.ConditionDistributed))
	model := []wire.ModelProgress{{Name: "default.one", Reference: hangzhou + "/qwen/qwen3-8b@" + md.Status.Digest, State: "Ready", Bytes: 1, Total: 1}}
	shows := func(condition, reason, advice string, ready bool) {
		t.Helper()
		r.server.until(t, "one", reason, func(md *v1alpha1.ModelDistribution) bool {
			status, got, message := conditionOf(md, condition)
			return status == "False" && got == reason && strings.Contains(message, advice) && isTrue(v1alpha1.ConditionReady)(md) == ready
		})
		r.explains(t, "one", advice)
	}
	isOver := func(preloaded string) {
		t.Helper()
		r.server.until(t, "one", "no problem", func(md *v1alpha1.ModelDistribution) bool {
			return isTrue(v1alpha1.ConditionHealthy)(md) && isTrue(v1alpha1.ConditionPreloaded)(md) && md.Status.Summary.Preloaded == preloaded
		})
		r.explains(t, "one", "It is Ready")
	}
	preload := func(config string) {
		t.Helper()
		r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"targets":{"clusters":{"preloadConfig":`+config+`}}}}`)
	}
	all.set("mirror", model)
	all.set("n1", nil)
	isOver("")

	full := wire.Problem{Reason: wire.ProblemMirrorFull, Message: "raise mirror.storage.size"}
	all.set("mirror", model, full)
	shows(v1alpha1.ConditionHealthy, "MirrorFull", "raise mirror.storage.size", true)
	all.set("mirror", model, full, wire.Problem{Reason: wire.ProblemMirrorRefuses})
	shows(v1alpha1.ConditionHealthy, "MirrorFull", "raise mirror.storage.size", false)
	all.set("mirror", model)
	all.set("n1", nil, wire.Problem{Reason: wire.ProblemPeersUnreachable, Message: "open the port"})
	shows(v1alpha1.ConditionHealthy, "PeersUnreachable", "n1: open the port", true)
	all.set("n1", nil)
	isOver("")

	r.server.admitted(t, vllm("labels: {shoal.dev/schedule: required}", "", "one"))
	shows(v1alpha1.ConditionHealthy, "PodUnserved", "(default/vllm), because no node has the model, and no node that could fetch it has room for them", true)
	preload(`{"nodeSelector":{"pool":"gup"}}`)
	shows(v1alpha1.ConditionPreloaded, "NoNodes", "kubectl label node NODE pool=gup", true)
	preload(`{"nodeSelector":{"pool":"gpu"}}`)
	all.set("n1", model)
	isOver("1/1")

	if !tier.IsLong() {
		return
	}
	// Both take over a minute: the peer of n2 never starts, and the mirror is lost.
	for _, node := range []string{"n1", "n2"} {
		r.server.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: peer-%[1]s, namespace: shoal-system,
labels: {app.kubernetes.io/name: shoal, app.kubernetes.io/component: peer}}, spec: {nodeName: %[1]s, containers: [{name: peer, image: shoal}]}}`, node))
	}
	r.server.kubectl(t, "patch", "pod", "peer-n1", "-n", shoalNS, "--subresource=status", "-p", `{"status":{"conditions":[{"type":"Ready","status":"True"}]}}`)
	all.stop("mirror")
	shows(v1alpha1.ConditionHealthy, "NoMirror", "mirror.replicas", false)
	all.set("mirror", model)
	shows(v1alpha1.ConditionPreloaded, "PeersDown", "on 1 of 2 nodes, and its Pod is not ready on n2: run kubectl describe pods", true)
	all.set("n2", model)
	isOver("2/2")
}
