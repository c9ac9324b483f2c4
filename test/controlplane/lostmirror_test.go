package controlplane

import (
	"fmt"
	"strings"
	"testing"
)

// TestLostMirrorIsReplaced: with the permissions of the chart, the controller deletes the Pod and the claim of a mirror on
// a lost node. It leaves a mirror alone that is ending on a ready node.
func TestLostMirrorIsReplaced(t *testing.T) {
	s := newSurroundings(t)
	s.server.kubectl(t, "-n", shoalNS, "delete", "statefulset", "shoal-mirror") // its volumes cannot be changed
	s.server.chart(t, "crds.enabled=false", "mirror.replicas=3", "mirror.storage.size=10Gi")
	for node, ready := range map[string]string{"alive": "True", "lost": "Unknown"} {
		s.server.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s},
status: {conditions: [{type: Ready, status: %q}]}}`, node, ready))
	}
	// The controller checks them in this order. The last one has an emptyDir.
	var flags []string
	for number, node := range []string{"alive", "lost", "lost"} {
		pod, volume := fmt.Sprint("shoal-mirror-", number), "emptyDir: {}"
		if number < 2 {
			volume = "persistentVolumeClaim: {claimName: models-" + pod + "}"
			s.server.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim,
metadata: {namespace: %s, name: models-%s, annotations: {volume.kubernetes.io/storage-provisioner: disks}},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}}`, shoalNS, pod))
		}
		s.server.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {namespace: %s, name: %s}, spec: {
nodeName: %s, serviceAccountName: shoal-mirror, containers: [{name: mirror, image: shoal}], volumes: [{name: models, %s}]}}`,
			shoalNS, pod, node, volume))
		s.server.kubectl(t, "-n", shoalNS, "delete", "pod", pod, "--wait=false") // no kubelet confirms its end
		flags = append(flags, "--mirror-pod="+pod)
	}
	s.start(flags...)
	await(t, func() string {
		if pods := s.server.get(t, "-n", shoalNS, "pods", "--output=name"); pods != "pod/shoal-mirror-0\n" {
			return "the Pods are\n" + pods
		}
		return ""
	})
	// No controller removes the finalizer of a claim here.
	deleted := s.server.get(t, "-n", shoalNS, "pvc", "--output=jsonpath={.items[?(@.metadata.deletionTimestamp)].metadata.name}")
	if deleted != "models-shoal-mirror-1" {
		t.Errorf("the deleted claims are %q", deleted)
	}
	await(t, func() string {
		if events := s.server.get(t, "-n", shoalNS, "events", "--output=jsonpath={..message}"); !strings.Contains(events, "its node lost is lost") {
			return "the events are\n" + events
		}
		return ""
	})
}
