package controlplane

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// limitClaims creates a LimitRange for each rule, such as "min: {storage: 1Gi}", and waits until the last one refuses a size.
func (s *server) limitClaims(t *testing.T, namespace, refused string, rules ...string) {
	t.Helper()
	for i, rule := range rules {
		s.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: LimitRange, metadata: {name: l%d, namespace: %s},
spec: {limits: [{type: PersistentVolumeClaim, %s}]}}`, i, namespace, rule))
	}
	s.refusesClaim(t, namespace, refused)
}

// quota creates a quota for storage. It also writes the status, because these tests run no controller for that.
func (s *server) quota(t *testing.T, namespace, hard, used string) {
	t.Helper()
	s.applyText(t, fmt.Sprintf(
		"{apiVersion: v1, kind: ResourceQuota, metadata: {name: storage, namespace: %s}, spec: {hard: {requests.storage: %s}}}", namespace, hard))
	s.kubectl(t, "patch", "quota", "storage", "-n", namespace, "--subresource=status", "--type=merge", "--patch",
		fmt.Sprintf("status: {hard: {requests.storage: %s}, used: {requests.storage: %q}}", hard, used))
	s.refusesClaim(t, namespace, "1Pi")
}

// refusesClaim waits until the API server refuses a claim of this size.
func (s *server) refusesClaim(t *testing.T, namespace, size string) {
	t.Helper()
	file := t.TempDir() + "/claim.yaml"
	writeFile(t, file, fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: try},
spec: {accessModes: [ReadOnlyMany], resources: {requests: {storage: %s}}}}`, size))
	await(t, func() string {
		if out, _ := s.try(t, "create", "-n", namespace, "--dry-run=server", "-f", file); !strings.Contains(out, "forbidden") {
			return out
		}
		return ""
	})
}

func (s *server) namespaceForModels(t *testing.T, name string) {
	t.Helper()
	s.applyText(t, fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {shoal.dev/models: "true"}}}`, name))
}

// hasSizes waits until a claim is bound, with its request and its capacity.
func (r *region) hasSizes(t *testing.T, namespace, claim, want string) {
	t.Helper()
	r.server.shows(t, "Bound "+want+".", "pvc", "-n", namespace, claim, "-o",
		"jsonpath={.status.phase} {.spec.resources.requests.storage} {.status.capacity.storage}.")
}

// TestClaimSizes: a model of 1 GiB in namespaces with quotas and LimitRanges.
func TestClaimSizes(t *testing.T) {
	tier.Long(t)
	r := newRegion(t)
	s := r.server
	const ready = shoalv1alpha1.ConditionVolumesReady
	want := map[string]string{"default": "1Mi 1Gi", "quota": "1Mi 1Gi", "maximum": "1Mi 1Gi", "several": "300Mi 1Gi", "above": "5G 5G"}
	var namespaces []string
	for name := range want {
		s.namespaceForModels(t, name)
		namespaces = append(namespaces, name)
	}
	s.quota(t, "quota", "100Mi", "90Mi")
	s.limitClaims(t, "maximum", "11Mi", "max: {storage: 10Mi}")
	s.limitClaims(t, "several", "299Mi", "min: {storage: 100Mi}", "min: {storage: 200Mi}, max: {storage: 400Mi}", "min: {storage: 300Mi}")
	s.limitClaims(t, "above", "4G", "min: {storage: 5G}")
	r.create(t, "one", namespaces...)
	for namespace, sizes := range want {
		r.hasSizes(t, namespace, "one", sizes)
	}
	r.until(t, "one", ready, metav1.ConditionTrue, "5 namespaces")

	t.Run("UsedUp", func(t *testing.T) {
		s.namespaceForModels(t, "full")
		s.quota(t, "full", "1Gi", "1Gi")
		r.create(t, "full", "full")
		r.until(t, "full", ready, metav1.ConditionFalse, "limited: requests.storage=1Gi. Raise that quota")
		// The volume exists, and is too small for the claim that the namespace then asks for.
		s.limitClaims(t, "full", "1Gi", "min: {storage: 2Gi}")
		s.quota(t, "full", "4Gi", "1Gi")
		r.hasSizes(t, "full", "full", "2Gi 2Gi")
	})
	t.Run("Contradiction", func(t *testing.T) {
		s.namespaceForModels(t, "none")
		s.limitClaims(t, "none", "2Gi", "min: {storage: 2Gi}", "max: {storage: 1Gi}")
		r.create(t, "none", "none")
		r.until(t, "none", ready, metav1.ConditionFalse, "Change the namespace's LimitRanges")
	})
	t.Run("OfRelease", func(t *testing.T) { // its claims ask for the size of the model
		r.controller.end(syscall.SIGKILL)
		claim := s.get(t, "pvc", "one", "-o", "json")
		s.kubectl(t, "delete", "pvc", "one")
		s.kubectl(t, "patch", "pv", "default.one.default", "--patch", `{"spec":{"claimRef":{"uid":null}}}`)
		file := t.TempDir() + "/claim.json"
		writeFile(t, file, strings.NewReplacer(`"1Mi"`, `"1Gi"`, "pv.kubernetes.io/bind-completed", "example.com/a").Replace(claim))
		uid := s.kubectl(t, "create", "-f", file, "-o", "jsonpath={.metadata.uid}")
		r.hasSizes(t, "default", "one", "1Gi 1Gi")

		r.startController()
		s.kubectl(t, "patch", "modelreplica", "default.one", "--type=merge", "--patch", "spec: {huggingFaceName: a/b, bytes: 5}")
		s.shows(t, "Bound a/b 1Gi", "pv", "default.one.default", "-o",
			"jsonpath={.status.phase} {.spec.csi.volumeAttributes.huggingFaceName} {.spec.capacity.storage}")
		r.hasSizes(t, "default", "one", "1Gi 1Gi")
		s.shows(t, uid, "pvc", "one", "-o", "jsonpath={.metadata.uid}")

		s.kubectl(t, "delete", "pvc", "one")
		r.hasSizes(t, "default", "one", "1Mi 1Gi")
	})
}

// TestLaterLimitRange: a LimitRange refuses every change of a claim that is too small for it, and so the handover.
func TestLaterLimitRange(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	r.server.create(t, small(t, "one"))
	r.hasSizes(t, "default", "one", "1Mi 1Mi")
	r.server.runPod(t, "vllm", "one")
	r.server.limitClaims(t, "default", "1Mi", "min: {storage: 1Gi}")
	r.server.kubectl(t, "delete", "mdist", "one")
	r.server.create(t, small(t, "one"))
	r.explains(t, "one", "refuses to change the PersistentVolumeClaim default/one")
	r.server.kubectl(t, "delete", "pod/vllm", "pvc/one", "--force")
	r.hasSizes(t, "default", "one", "1Gi 1Gi")
}
