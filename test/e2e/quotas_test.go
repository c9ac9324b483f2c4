package e2e

import (
	"strings"
	"testing"
)

// TestQuotas: a namespace with a storage quota of 1 GiB and a LimitRange gets a larger model. Then the model is deleted
// and distributed again, while the Pod that has read it is still there.
func TestQuotas(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	c, client := addCluster(t, newWorld(t), "one", 1)
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, c.Nodes...)
	i.apply(`{apiVersion: v1, kind: ResourceQuota, metadata: {name: storage}, spec: {hard: {requests.storage: 1Gi}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: claims},
 spec: {limits: [{type: PersistentVolumeClaim, min: {storage: 100Mi}, max: {storage: 512Mi}}]}}`)
	i.install(map[string]any{})

	large := newModel("large", 1<<30+1<<20)
	i.run("bin/shoal", "distribute", large.folder(t, "model"), "--timeout=5m")
	large.reads(t, client, reader("first", "", claim("model-v1")))
	if used := i.run("kubectl", "get", "quota", "storage", `--output=jsonpath={.status.used.requests\.storage}`); used != "100Mi" {
		t.Errorf("the claim takes %s of the quota, want the minimum of the LimitRange", used)
	}

	i.run("kubectl", "delete", "modeldistribution", "model-v1", "--timeout=2m")
	i.run("kubectl", "wait", "--for=delete", "modelreplica/default.model-v1", "pvc/model-v1", "--timeout=2m")
	next := newModel("next", 1<<20)
	i.run("bin/shoal", "distribute", next.folder(t, "model"), "--replace", "--timeout=3m")
	next.reads(t, client, reader("second", "", claim("model-v1")))

	i.run("kubectl", "delete", "pod", "first", "--timeout=1m")
	if events := i.run("kubectl", "get", "events"); strings.Contains(events, "Resize") || strings.Contains(events, "Expand") {
		t.Errorf("Kubernetes tries to resize a volume:\n%s", events)
	}
}
