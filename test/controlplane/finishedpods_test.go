package controlplane

import (
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

func (s *server) finishPod(t *testing.T, name, phase string) {
	t.Helper()
	s.kubectl(t, "patch", "pod", name, "--subresource=status", "--patch", "status: {phase: "+phase+"}")
}

// TestFinishedPods: Kubernetes keeps a deleted claim for as long as a finished Pod names it. That does not keep new Pods
// from the model.
func TestFinishedPods(t *testing.T) {
	r := newRegion(t)
	s := r.server
	const ready = shoalv1alpha1.ConditionVolumesReady
	r.put(folder, modelFiles(1, 1<<10))
	distribute := func() {
		t.Helper()
		s.create(t, small(t, "one"))
		r.serves(t, s.until(t, "one", "Distributed", isTrue(v1alpha1.ConditionDistributed)))
		r.until(t, "one", ready, metav1.ConditionTrue, "")
	}
	distribute()
	for name, phase := range map[string]string{"done": "Succeeded", "failed": "Failed"} {
		s.runPod(t, name, "one")
		s.finishPod(t, name, phase)
	}

	s.kubectl(t, "delete", "mdist", "one")
	distribute()

	// An earlier release has deleted the claim. A new Pod waits for the next one.
	r.controller.end(syscall.SIGKILL)
	s.kubectl(t, "delete", "mdist/one", "modelreplica/default.one", "pvc/one", "--wait=false")
	s.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
	s.applyText(t, `{apiVersion: v1, kind: Pod, metadata: {name: new}, spec: {automountServiceAccountToken: false,
containers: [{name: c, image: vllm}], volumes: [{name: m, persistentVolumeClaim: {claimName: one}}]}}`)
	s.create(t, small(t, "one"))
	s.shows(t, "pvc-protection", "pvc", "one", "-o", "jsonpath={.metadata.finalizers}")
	r.startController()
	distribute()
	s.kubectl(t, "delete", "pod", "new")

	// A running Pod keeps the protection.
	s.runPod(t, "running", "one")
	s.kubectl(t, "delete", "pvc", "one", "--wait=false")
	r.until(t, "one", ready, metav1.ConditionFalse, "which use it: default/running")
	s.shows(t, "pvc-protection", "pvc", "one", "-o", "jsonpath={.metadata.finalizers}")

	s.policy(t, "protect", "persistentvolumeclaims", `!request.userInfo.username.contains("shoal")`, "hands off")
	s.finishPod(t, "running", "Succeeded")
	r.until(t, "one", ready, metav1.ConditionFalse, "kubectl delete pod --namespace default done failed running")
	s.kubectl(t, "delete", "validatingadmissionpolicybinding", "protect")

	s.kubectl(t, "delete", "mdist", "one")
	r.gone(t, "modelreplica,pvc,pv")
	s.kubectl(t, "get", "pods", "done", "failed", "running")
}
