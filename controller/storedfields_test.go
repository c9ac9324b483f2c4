package controller

import (
	"errors"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// The built-in registry reads past the cache before it gives up a disk. An upload whose source has
// the earlier name must count as an upload there, too.
func TestStoredFieldsAreResolvedWithoutTheCache(t *testing.T) {
	const stored = `{metadata: {name: m, namespace: a}, spec: {modelSource: {registry: {reference: r}}}}`
	var patched, got v1alpha1.ModelDistribution
	scheme, err := newScheme()
	if err := errors.Join(err, yaml.UnmarshalStrict([]byte(stored), &patched)); err != nil {
		t.Fatal(err)
	}
	server := fake.NewClientBuilder().WithScheme(scheme).WithObjects(patched.DeepCopy()).Build()
	label := client.RawPatch(types.MergePatchType, []byte(`{"metadata":{"labels":{"a":"b"}}}`))
	var list v1alpha1.ModelDistributionList
	err = errors.Join(
		resolvingClient{server}.Patch(t.Context(), &patched, label),
		resolvingReader{server}.Get(t.Context(), client.ObjectKeyFromObject(&patched), &got),
		resolvingReader{server}.List(t.Context(), &list),
	)
	if err != nil || len(list.Items) != 1 {
		t.Fatal(list, err)
	}
	for i, md := range append(list.Items, patched, got) {
		if image := md.Spec.ModelSource.Image; image == nil || image.Reference != "r" {
			t.Errorf("answer %d has the image %v", i, image)
		}
	}
}
