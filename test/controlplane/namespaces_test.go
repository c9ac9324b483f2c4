package controlplane

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestCreateNamespaces: with the chart's option, a model gets its claims in a cluster that lacks their namespaces. The
// namespaces stay when the model is deleted.
func TestCreateNamespaces(t *testing.T) {
	r := newIdleRegion(t)
	r.server.chart(t, "crds.enabled=false", "member.createNamespaces=true")
	r.start("--tracker", r.trackerURL, "--plaintext", "--create-namespaces")
	r.put(folder, modelFiles(1, 1<<10))
	r.server.kubectl(t, "create", "namespace", "theirs")
	r.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Clusters.Namespaces = []v1alpha1.NamespaceName{"team", "theirs", "kube-new"}
	}))
	r.server.prints(t, "Bound", "get", "pvc", "one", "-n", "team")
	for _, problem := range []string{"no namespace kube-new", "theirs does not accept models"} {
		r.server.shows(t, problem, "modelreplica", "default.one", "-o", "jsonpath={.status.conditions}")
	}
	r.server.kubectl(t, "delete", "mdist", "one")
	r.server.prints(t, "No resources found", "get", "modelreplicas")
	r.server.prints(t, "Active", "get", "namespace", "team")

	privileged := filepath.Join(t.TempDir(), "namespace.yaml")
	writeFile(t, privileged, "apiVersion: v1\nkind: Namespace\nmetadata: {name: open, labels: {pod-security.kubernetes.io/enforce: privileged}}")
	if out, _ := (&server{kubeconfig: r.account}).try(t, "create", "-f", privileged); !strings.Contains(out, "no privileged namespaces") {
		t.Errorf("the controller creates a privileged namespace: %s", out)
	}
}
