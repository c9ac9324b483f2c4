package hub

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestWhoUsesTheFleetsRegistry: whatever a status says, clusters pull only a namespace's own images.
func TestWhoUsesTheFleetsRegistry(t *testing.T) {
	fleet := fleetregistry.Registry{Host: "registry.test", Cluster: "one", Namespaces: []string{"a", "b"}}
	m := modeluse.Model{Kind: modeluse.HuggingFace, Name: "o/m"}
	for name, c := range map[string]struct {
		fleet                   fleetregistry.Registry
		namespace, folder, name string
		packs, pulls            bool
	}{
		"its own":                 {fleet, "a", "a", m.ClaimName(), true, true},
		"another namespace":       {fleet, "b", "a", m.ClaimName(), false, false},
		"taken off the list":      {fleet, "c", "c", m.ClaimName(), false, true},
		"a person's object":       {fleet, "a", "a", "mine", false, false},
		"a hub without the value": {fleetregistry.Registry{}, "a", "a", m.ClaimName(), false, false},
	} {
		md := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace, Name: c.name}, Spec: m.Spec("hub", "")}
		md.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{
			Host: fleet.Host, Namespace: v1alpha1.RepositoryName(fleet.FolderOf(c.folder)), Secret: "mine", Insecure: true,
		}}
		h, l := &reconciler{cfg: Config{Fleet: c.fleet}}, onlyLocation(md)
		o := observed{ownsInFleet: h.ownsInFleet(md)}
		if err := h.checkPacking(md, l); (err == nil) != c.packs || o.canPullFrom(l) != c.pulls {
			t.Errorf("%s: packing: %v, pulling: %v", name, err, o.canPullFrom(l))
		}
		if o.wantsImageVolume = true; o.canPullFrom(l) || l.Insecure || l.Secret != "" {
			t.Errorf("%s: it gets an image volume, or chooses the connection: %+v", name, l)
		}
	}
}
