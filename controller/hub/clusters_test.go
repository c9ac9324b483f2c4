package hub

import (
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/cloud"
)

// TestRolesOfMirrors: a Secret for pushing does not give a namespace the mirror's role for pulling.
func TestRolesOfMirrors(t *testing.T) {
	roles := cloud.Policy{Namespaces: []string{"allowed"}, ACRNamespaces: []string{"allowed"}}
	h := &reconciler{packer: &packing.Packer{Registries: &registries.Client{Roles: roles}}}
	for namespace, want := range map[string]bool{"allowed": true, "other": false} {
		var md v1alpha1.ModelDistribution
		md.Namespace, md.Spec.Targets.Clusters = namespace, &v1alpha1.ClusterTargets{}
		ecr := h.desiredReplica(&md, observed{}, registries.Location{Host: "123456789012.dkr.ecr.eu-west-1.amazonaws.com", Secret: "push"})
		acr := h.desiredReplica(&md, observed{}, registries.Location{PullACRInstance: "cri-1", Secret: "push"})
		if ecr.Spec.ECRRole != want || (acr.Spec.ACRInstance != "") != want {
			t.Errorf("%s: %+v, %+v", namespace, ecr.Spec, acr.Spec)
		}
	}
}
