package registries

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

func TestConflictingDistribution(t *testing.T) {
	at := func(name, path, digest string, second int) v1alpha1.ModelDistribution {
		return v1alpha1.ModelDistribution{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns", UID: types.UID(name), CreationTimestamp: metav1.Unix(int64(second), 0)},
			Spec: v1alpha1.ModelDistributionSpec{
				ModelName: "m", ModelVersion: "v1", ModelSource: v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Bucket: "b", Path: v1alpha1.Path(path)}},
				Targets: v1alpha1.Targets{Registries: []v1alpha1.RegistryTarget{{Host: "a.example.com", Namespace: "ns"}}},
			},
			Status: v1alpha1.ModelDistributionStatus{Digest: digest},
		}
	}
	other := at("z", "other", "", 0)
	other.Spec.ModelVersion = "v2"
	elsewhere := at("a", "p", "", 0)
	elsewhere.Spec.Targets.Registries[0].Host = "b.example.com"
	sameImage := at("a", "p", "", 0)
	sameImage.Spec.ModelName = "another"
	sameImage.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{Host: "c.example.com"}, {Host: "a.example.com", Repository: "ns/m"}}
	acr := func(name, path string, second int, vpc bool) v1alpha1.ModelDistribution {
		md := at(name, path, "", second)
		md.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{Namespace: "ns", Options: v1alpha1.RegistryOptions{
			Type: v1alpha1.RegistryACR, InstanceName: "i", Region: "cn-beijing", VPC: vpc,
		}}}
		return md
	}
	for name, tc := range map[string]struct {
		all  []v1alpha1.ModelDistribution // the first is the one in question
		want string
	}{
		"alone":                                {[]v1alpha1.ModelDistribution{at("a", "p", "", 0), other}, ""},
		"the later of two":                     {[]v1alpha1.ModelDistribution{at("b", "q", "", 1), at("a", "p", "", 0)}, "ns/a"},
		"the earlier of two":                   {[]v1alpha1.ModelDistribution{at("a", "p", "", 0), at("b", "q", "", 1)}, ""},
		"the later one has the same files":     {[]v1alpha1.ModelDistribution{at("b", "/p/", "", 1), at("a", "p", "", 0)}, ""},
		"the later one is packed":              {[]v1alpha1.ModelDistribution{at("a", "p", "", 0), at("b", "q", "sha256:1", 1)}, "ns/b"},
		"both are packed: nothing is refused":  {[]v1alpha1.ModelDistribution{at("b", "q", "sha256:2", 1), at("a", "p", "sha256:1", 0)}, ""},
		"created in the same second":           {[]v1alpha1.ModelDistribution{at("b", "q", "", 0), at("a", "p", "", 0)}, "ns/a"},
		"the same version in another registry": {[]v1alpha1.ModelDistribution{at("b", "q", "", 1), elsewhere}, ""},
		"another name for the same image":      {[]v1alpha1.ModelDistribution{at("b", "q", "", 1), sameImage}, "ns/a"},
		"the same image by another address":    {[]v1alpha1.ModelDistribution{acr("b", "q", 1, true), acr("a", "p", 0, false)}, "ns/a"},
		"a refused one does not refuse others": {
			[]v1alpha1.ModelDistribution{at("c", "p", "", 1), at("a", "p", "sha256:1", 0), at("b", "q", "", 1)}, "",
		},
	} {
		if got := ConflictingDistribution(&tc.all[0], tc.all); got != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

// TestNoConflictAcrossNamespaces: an object that names another namespace's image in the built-in registry blocks nothing.
func TestNoConflictAcrossNamespaces(t *testing.T) {
	owner := v1alpha1.ModelDistribution{Spec: v1alpha1.ModelDistributionSpec{ModelName: "m", ModelVersion: "v1"}}
	owner.Namespace, owner.UID, owner.Spec.ModelSource.HuggingFace = "a", "2", &v1alpha1.HuggingFaceSource{Model: "o/m"}
	SetDefaultRegistry(&owner)
	for namespace, want := range map[string]string{"a": "a/first", "b": ""} {
		first := owner.DeepCopy()
		first.Namespace, first.Name, first.UID, first.Spec.ModelSource.HuggingFace.Model = namespace, "first", "1", "o/other"
		if got := ConflictingDistribution(&owner, []v1alpha1.ModelDistribution{owner, *first}); got != want {
			t.Errorf("an object of %s: conflict %q, want %q", namespace, got, want)
		}
	}
}
