package controlplane

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestNodeDuringPacking follows a Pod whose model is being packed, with the chart's rights. The test acts as the hub, the
// scheduler and the autoscaler.
func TestNodeDuringPacking(t *testing.T) {
	tier.Long(t)
	r := newIdleRegion(t)
	s := r.server
	s.chart(t, "crds.enabled=false", "steering.webhook=true")
	r.runWebhook(t, "--dir", t.TempDir(), "--tracker", r.trackerURL, "--plaintext", "--placeholders")
	claim := modeluse.Model{Kind: "hf", Name: "o/a"}.ClaimName()
	label := claim + ".default.models.shoal.dev/expected"
	await(t, func() string { return lacks(s.admitted(t, vllm("", "", claim), "--dry-run=server"), "100 "+label) })
	for _, metadata := range []string{required, "labels: {shoal.dev/schedule: any}"} {
		if got := s.admitted(t, vllm(metadata, "", claim), "--dry-run=server"); strings.Contains(got, label) {
			t.Errorf("with %s, the Pod has the affinity %s", metadata, got)
		}
	}
	announce := func(expires time.Time) {
		raw, err := json.Marshal(map[string]any{
			"replica": "default." + claim, "repository": "registry.example.com/qwen/qwen3-8b", "table": digest,
			"claimName": claim, "namespaces": []string{"default"}, "expires": expires,
		})
		if err != nil {
			t.Fatal(err)
		}
		s.apply(t, map[string]any{
			"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
			"metadata":   map[string]any{"name": clusters.LoginPrefix + "a", "namespace": shoalNS, "labels": map[string]string{clusters.HubLabel: "other"}},
			"stringData": map[string]string{".dockerconfigjson": "{}", clusters.AnnouncementKey: string(raw)},
		})
	}
	// state is what the node should fetch, and whether it has the label.
	awaitState := func(want string) {
		t.Helper()
		await(t, func() string {
			set, err := r.tracker.Desired(within(t), "new", "", 0)
			isLabelled := strings.Contains(s.get(t, "node", "new", "--output=jsonpath={.metadata.labels}"), label)
			count := func(models []wire.DesiredModel) int {
				return len(slices.DeleteFunc(models, func(m wire.DesiredModel) bool { return !m.Awaited }))
			}
			got := fmt.Sprintf("unfinished %d, finished %d, images %d, label %t", count(set.Unfinished), count(set.Models), len(set.PodImages), isLabelled)
			if got != want || err != nil {
				return fmt.Sprintf("%s, want %s: %v", got, want, err)
			}
			return ""
		})
	}
	// The second model of the other Pod is never packed, so that Pod asks for nothing.
	for name, claims := range map[string][]string{"server": {claim}, "other": {claim, modeluse.Model{Kind: "hf", Name: "o/b"}.ClaimName()}} {
		s.admitted(t, gpuServer(name, "", "", claims...))
		s.kubectl(t, "patch", "pod", name, "--subresource=status", "--patch", `{"status":{"conditions":[{"type":"PodScheduled","status":"False","reason":"Unschedulable"}]}}`)
	}

	announce(time.Now().Add(time.Hour))
	if asks := s.placeholdersOn(t, "")[0].Annotations["shoal.dev/for-pod"]; asks != "default/server" {
		t.Errorf("the placeholder is for %s", asks)
	}
	s.addGPUNode(t, "new", 1)
	awaitState("unfinished 1, finished 0, images 1, label true")
	s.placeholdersOn(t, "", "new")

	announce(time.Time{}) // the packing has failed
	awaitState("unfinished 0, finished 0, images 0, label false")
	s.placeholdersOn(t)

	announce(time.Now().Add(time.Hour))
	awaitState("unfinished 1, finished 0, images 1, label true")
	r.create(t, claim, "default")
	awaitState("unfinished 0, finished 1, images 1, label true")
	s.bind(t, "server", "new")
	awaitState("unfinished 0, finished 1, images 1, label false")
	s.placeholdersOn(t)
}
