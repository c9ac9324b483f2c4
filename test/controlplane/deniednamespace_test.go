package controlplane

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

const allowDefault = "add default to the Helm value hub.secretNamespaces"

// TestNamespaceNotAllowed: the status of a model whose Secret the hub may not read names the value that allows it.
// The model continues when the value is set.
func TestNamespaceNotAllowed(t *testing.T) {
	r := newIdleRegion(t)
	r.put(folder, modelFiles(1, 1<<10))
	r.allowOnly("kube-public")
	r.start("--tracker", r.trackerURL, "--plaintext")
	r.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	}))
	r.explains(t, "one", allowDefault)
	r.allowOnly("default")
	r.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))

	r.allowOnly("kube-public")
	r.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		md.Spec.Targets.Registries[0].PullSecret = "pull"
	}))
	for _, secret := range []string{"pull", "push-secret"} {
		want := "may not read the Secret " + secret + " in namespace default: " + allowDefault
		r.server.shows(t, want, "mdist", "one", "-o", "jsonpath={.status}")
	}
	r.server.kubectl(t, "delete", "mdist", "one")
}

// TestJobsNotAllowed: so does the status of a model whose Job the hub may not create. Such a model can be deleted.
func TestJobsNotAllowed(t *testing.T) {
	s := newSurroundings(t)
	s.start(newKubelet(s).inJobs...)
	s.allowOnly("kube-public", "hub.packer=job")
	s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelSource.OSS.Secret, md.Spec.Targets.Registries = "", md.Spec.Targets.Registries[1:]
	}))
	s.explains(t, "one", "may not run a packing Job in namespace default: "+allowDefault)
	s.server.kubectl(t, "delete", "mdist", "one")
}

// allowOnly sets hub.secretNamespaces, and waits until the API server follows the changed bindings.
func (s *surroundings) allowOnly(namespace string, values ...string) {
	s.t.Helper()
	s.server.chart(s.t, append(values, "crds.enabled=false", "hub.secretNamespaces={"+namespace+"}")...)
	await(s.t, func() string {
		out, _ := (&server{kubeconfig: s.account}).try(s.t, "auth", "can-i", "get", "secrets", "-n", "default")
		if strings.HasPrefix(out, "yes") != (namespace == "default") {
			return "may the hub read the Secrets of default? " + out
		}
		return ""
	})
}
