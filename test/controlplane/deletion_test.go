package controlplane

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// small returns the example with one registry and without preloading.
func small(t *testing.T, name string, change ...func(*v1alpha1.ModelDistribution)) *v1alpha1.ModelDistribution {
	t.Helper()
	md := theSample(t, name)
	md.Spec.Targets.Registries, md.Spec.Targets.Clusters.PreloadConfig = md.Spec.Targets.Registries[:1], nil
	for _, c := range change {
		c(md)
	}
	return md
}

func deletingImages(md *v1alpha1.ModelDistribution) { md.Spec.DeletionPolicy = v1alpha1.DeletionDelete }

// runPod creates a Pod on the node n1 that mounts a claim.
func (s *server) runPod(t *testing.T, name, claim string) {
	t.Helper()
	s.apply(t, map[string]any{
		"apiVersion": "v1", "kind": "Pod", "metadata": map[string]any{"name": name, "namespace": "default"},
		"spec": map[string]any{
			"nodeName": "n1", "terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false,
			"containers": []any{map[string]any{"name": "c", "image": "vllm"}},
			"volumes":    []any{map[string]any{"name": "model", "persistentVolumeClaim": map[string]any{"claimName": claim, "readOnly": true}}},
		},
	})
}

// explains waits until the output of shoal explain contains a text.
func (s *surroundings) explains(t *testing.T, name, want string) {
	t.Helper()
	await(t, func() string {
		cmd := exec.CommandContext(within(t), s.binary, "explain", name, "--kubeconfig", s.server.kubeconfig)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			return fmt.Sprintf("shoal explain prints %q, want %q", out, want)
		}
		return ""
	})
}

// serves waits until a claim is usable, and until its volume and the desired set both name the image of md.
func (r *region) serves(t *testing.T, md *v1alpha1.ModelDistribution) {
	t.Helper()
	image, replica := hangzhou+"/qwen/qwen3-8b@"+md.Status.Digest, "default."+md.Name
	r.server.shows(t, "Bound "+image+".", "pv", replica+".default", "-o",
		"jsonpath={.status.phase} {.spec.csi.volumeAttributes.image}.{.metadata.deletionTimestamp}")
	r.server.shows(t, "Bound.", "pvc", md.Name, "-o", "jsonpath={.status.phase}{.metadata.deletionTimestamp}.")
	await(t, func() string {
		if m, err := r.tracker.Model(within(t), replica); err != nil || m.Reference != image {
			return fmt.Sprintf("nodes get %q, want %s: %v", m.Reference, image, err)
		}
		return ""
	})
}

// TestDeleteInUse: a model that Pods use is deleted and applied again, as another version and as the same one. Then
// it is pruned for good. The claim is usable all the time, and stays the same object.
func TestDeleteInUse(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	r.put("v2", modelFiles(2, 1<<10))
	distribute := func(change ...func(*v1alpha1.ModelDistribution)) *v1alpha1.ModelDistribution {
		t.Helper()
		r.server.create(t, small(t, "one", change...))
		md := r.server.until(t, "one", "Distributed", isTrue(v1alpha1.ConditionDistributed))
		r.serves(t, md)
		r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "")
		return md
	}
	claimID := func() string { return r.server.get(t, "pvc", "one", "-o", "jsonpath={.metadata.uid}") }
	second := func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion, md.Spec.ModelSource.OSS.Path = "v2", "v2" }

	v1 := distribute()
	claim := claimID()
	r.server.runPod(t, "old", "one")
	r.server.kubectl(t, "delete", "mdist", "one") // returns although the Pod runs
	r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionFalse, "default/old")
	r.serves(t, v1)

	if v2 := distribute(second); v2.Status.Digest == v1.Status.Digest {
		t.Fatal("the versions have the same digest")
	}
	r.server.kubectl(t, "delete", "mdist", "one")
	v2 := distribute(second)
	if claimID() != claim {
		t.Error("the claim of the running Pod was replaced")
	}

	r.server.kubectl(t, "delete", "mdist", "one")
	r.server.runPod(t, "new", "one")
	r.server.kubectl(t, "delete", "pod", "old", "--force")
	r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionFalse, "use it: default/new")
	r.serves(t, v2)

	// The successor never gets an image, and is deleted, too.
	r.server.create(t, small(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Path = "nothing" }))
	r.gone(t, "modelreplica", "default.one")
	r.server.kubectl(t, "delete", "mdist", "one")
	r.server.shows(t, "Bound.", "pvc", "one", "-o", "jsonpath={.status.phase}{.metadata.deletionTimestamp}.")
	r.server.kubectl(t, "delete", "pod", "new", "--force")
	r.gone(t, "pvc,pv")
}

// TestDeleteImages: deletionPolicy Delete removes the tags even if the namespace goes at the same time, or another
// object with the same tag. If it cannot, the status says why.
func TestDeleteImages(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	version := func(tag v1alpha1.ModelVersion) func(*v1alpha1.ModelDistribution) {
		return func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion = tag }
	}

	t.Run("Refused", func(t *testing.T) {
		r.server.create(t, small(t, "refused", deletingImages, version("refused")))
		r.server.until(t, "refused", "Distributed", isTrue(v1alpha1.ConditionDistributed))
		r.fail(hangzhou, func(req *http.Request) registryserver.Fault {
			if req.Method == http.MethodDelete {
				return registryserver.Fault{Status: http.StatusForbidden}
			}
			return registryserver.Fault{}
		})
		defer r.fail(hangzhou, nil)
		r.server.kubectl(t, "delete", "mdist", "refused", "--wait=false")
		r.explains(t, "refused", "qwen3-8b:refused could not be deleted: ")
		r.server.shows(t, "Shoal tries again until ", "mdist", "refused", "-o", "jsonpath={.status.conditions[?(@.type=='Ready')].message}")
		r.fail(hangzhou, nil)
		r.gone(t, "mdist", "refused")
	})
	t.Run("SharedTag", func(t *testing.T) {
		for _, name := range []string{"a", "b"} {
			r.server.create(t, small(t, name, deletingImages, version("shared"), func(md *v1alpha1.ModelDistribution) {
				md.Finalizers = []string{"example.com/keeps"} // so that each object sees the other one until the end
			}))
			r.server.until(t, name, "Distributed", isTrue(v1alpha1.ConditionDistributed))
		}
		r.server.kubectl(t, "delete", "mdist", "a", "b", "--wait=false")
		for _, name := range []string{"a", "b"} {
			r.server.until(t, name, "released", func(md *v1alpha1.ModelDistribution) bool { return len(md.Finalizers) == 1 })
		}
		if r.tagged(hangzhou, "qwen/qwen3-8b", "shared") {
			t.Error("each object has left the tag to the other one")
		}
	})
	t.Run("Namespace", func(t *testing.T) {
		r.server.kubectl(t, "create", "namespace", "team")
		r.server.kubectl(t, "create", "secret", "generic", "access", "-n", "team", "--from-literal=akId="+accessKey, "--from-literal=akSecret="+accessPass)
		r.server.kubectl(t, "create", "secret", "generic", "push-secret", "-n", "team", "--type=kubernetes.io/dockerconfigjson",
			"--from-literal=.dockerconfigjson="+dockerConfig(pushUser, pushPass))
		tags := []string{"team-1", "team-2"}
		for _, tag := range tags {
			r.server.create(t, small(t, tag, deletingImages, version(v1alpha1.ModelVersion(tag)), func(md *v1alpha1.ModelDistribution) { md.Namespace = "team" }))
		}
		r.server.kubectl(t, "wait", "mdist", "--all", "-n", "team", "--for=condition=Distributed", "--timeout=2m")
		r.server.kubectl(t, "delete", "secret", "--all", "-n", "team") // Kubernetes may choose this order, too

		// The deletion interrupts a check of the registry, and the first try to delete a tag fails. The login must
		// outlast both.
		var checking, refused atomic.Bool
		r.fail(hangzhou, func(req *http.Request) registryserver.Fault {
			switch {
			case req.Method == http.MethodDelete && !refused.Swap(true):
				return registryserver.Fault{Status: http.StatusForbidden}
			case strings.HasSuffix(req.URL.Path, "/manifests/"+tags[0]) && !checking.Swap(true):
				return registryserver.Fault{Wait: t.Context().Done()}
			}
			return registryserver.Fault{}
		})
		await(t, func() string {
			if !checking.Load() {
				return "the hub does not check the registry"
			}
			return ""
		})
		r.server.kubectl(t, "delete", "namespace", "team")
		for _, tag := range tags {
			if r.tagged(hangzhou, "qwen/qwen3-8b", tag) {
				t.Errorf("the tag %s stays", tag)
			}
		}
	})
	t.Run("SecretOfOthers", func(t *testing.T) { // it was deleted before the object came, so its login is not for this one
		pushingWith := func(name string) *v1alpha1.ModelDistribution {
			md := theSample(t, name)
			md.Spec.ModelVersion, md.Spec.Targets.Clusters, md.Spec.Targets.Registries[0].Secret = "others", nil, "revoked"
			return md
		}
		r.server.create(t, small(t, "neighbour")) // so that the hub keeps the Secrets of the namespace
		r.server.pushSecret(t, "revoked", pushUser, pushPass)
		r.server.create(t, pushingWith("earlier"))
		r.server.until(t, "earlier", "Distributed", isTrue(v1alpha1.ConditionDistributed))
		r.server.kubectl(t, "delete", "mdist", "earlier")
		r.server.kubectl(t, "delete", "secret", "revoked")

		later := pushingWith("later")
		deletingImages(later)
		r.server.create(t, later)
		r.server.until(t, "later", "packed", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Digest != "" })
		r.server.kubectl(t, "delete", "mdist", "later", "--wait=false")
		r.explains(t, "later", "could not be deleted: there is no Secret revoked")
		if !r.tagged(hangzhou, "qwen/qwen3-8b", "others") {
			t.Error("the tag was deleted with the login of a deleted Secret")
		}
	})
}

// TestDeletedWithoutHub: ModelDistributions are deleted or replaced while Shoal is not installed. The next hub removes
// what they have left in the cluster.
func TestDeletedWithoutHub(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	r.put("v2", modelFiles(2, 1<<10))
	names := []string{"stays", "deleted", "replaced", "elsewhere"}
	for _, name := range names {
		r.server.create(t, small(t, name))
		r.bound(t, "default", name)
	}
	replicaID := func() string {
		return r.server.get(t, "mrep", "default.stays", "-o", "jsonpath={.metadata.uid}")
	}
	kept := replicaID()
	r.controller.end(syscall.SIGKILL)
	for _, name := range names {
		r.server.kubectl(t, "patch", "mdist", name, "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
	}
	r.server.kubectl(t, "delete", "mdist", "deleted", "replaced", "elsewhere")
	r.server.create(t, small(t, "replaced", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion, md.Spec.ModelSource.OSS.Path = "v2", "v2" }))
	r.server.create(t, small(t, "elsewhere", func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Clusters = nil }))

	r.startController()
	r.gone(t, "mrep/default.deleted", "pvc/deleted", "pv/default.deleted.default", "mrep/default.elsewhere", "pvc/elsewhere")
	r.serves(t, r.server.until(t, "replaced", "Distributed", isTrue(v1alpha1.ConditionDistributed)))
	if replicaID() != kept {
		t.Error("the ModelReplica of an existing object was replaced")
	}
}

// TestPullSecretRemoval: if a cluster refuses to delete a pull Secret, the model changes all the same, the status says
// so, and even the next hub tries again.
func TestPullSecretRemoval(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	r.server.pushSecret(t, "pull", pushUser, pushPass)
	r.server.create(t, small(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Registries[0].PullSecret = "pull" }))
	secrets := []string{"secret", "-n", shoalNS, "-l", "shoal.dev/hub"}
	r.server.prints(t, "shoal-pull-", append([]string{"get"}, secrets...)...)
	const group = "admissionregistration.k8s.io/v1"
	r.server.apply(t, map[string]any{
		"apiVersion": group, "kind": "ValidatingAdmissionPolicy", "metadata": map[string]any{"name": "keep"},
		"spec": map[string]any{
			"matchConstraints": map[string]any{"resourceRules": []any{map[string]any{
				"apiGroups": []string{""}, "apiVersions": []string{"*"}, "resources": []string{"secrets"}, "operations": []string{"DELETE"},
			}}},
			"validations": []any{map[string]any{"expression": "false", "message": "Secrets stay here"}},
		},
	})
	r.server.apply(t, map[string]any{
		"apiVersion": group, "kind": "ValidatingAdmissionPolicyBinding", "metadata": map[string]any{"name": "keep"},
		"spec": map[string]any{"policyName": "keep", "validationActions": []string{"Deny"}},
	})
	await(t, func() string {
		if out, _ := r.server.try(t, append([]string{"delete", "--dry-run=server"}, secrets...)...); !strings.Contains(out, "Secrets stay here") {
			return "the policy does not hold yet: " + out
		}
		return ""
	})

	r.server.create(t, small(t, "one"))
	r.server.shows(t, "<>", "mrep", "default.one", "-o", "jsonpath=<{.spec.pullSecret}>")
	r.server.shows(t, "Secrets stay here", "mdist", "one", "-o", "jsonpath={.status.conditions[?(@.type=='Healthy')].message}")
	r.controller.end(syscall.SIGKILL)
	r.server.kubectl(t, "delete", "validatingadmissionpolicybinding", "keep")
	r.startController()
	r.gone(t, secrets...)
	r.server.shows(t, "<>", "mrep", "default.one", "-o", `jsonpath=<{.metadata.annotations.shoal\.dev/obsolete-secrets}>`)
}
