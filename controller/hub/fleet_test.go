package hub

import (
	"strings"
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

// TestRegistryFolderIsNotPacked: such a source is not opened, and an image of it stays Synced.
func TestRegistryFolderIsNotPacked(t *testing.T) {
	h := newSigningHub(t, "")
	h.cfg.BuiltIn = &BuiltInRegistry{Bucket: "s3://models/shoal"}
	h.md.Spec.ModelSource = v1alpha1.ModelSource{S3: &v1alpha1.S3Source{Bucket: "models"}}
	h.shows("", "", false)
	if said := h.md.Status.Conditions[0].Message; !strings.Contains(said, "registry.bucket.url") {
		t.Errorf("the status says %q", said)
	}
	h.md.Status.Digest, h.md.Status.Revision = h.push(h.main, "first", "v1").String(), "earlier"
	h.shows("", "", true)
}
