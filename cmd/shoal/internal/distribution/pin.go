package distribution

import (
	"context"
	"fmt"
	"io"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Pin prints a ModelDistribution as YAML, with a source that names the packed revision.
func (c *Client) Pin(ctx context.Context, what string, out io.Writer) error {
	d, err := c.FindOne(ctx, what)
	if err != nil {
		return err
	}
	if d, err = pinned(d); err != nil {
		return err
	}
	text, err := yaml.Marshal(d)
	if err == nil {
		_, err = out.Write(text)
	}
	return err
}

func pinned(d *v1alpha1.ModelDistribution) (*v1alpha1.ModelDistribution, error) {
	spec, revision := d.Spec.DeepCopy(), record.ImageOf(d).Revision
	spec.ModelSource.Registry = nil //nolint:staticcheck // the earlier name of image would keep the tag
	switch {
	case revision == "":
		return nil, fmt.Errorf("%s is not packed yet: see shoal explain %[1]s", d.Name)
	case registries.HasBuiltInSource(spec):
		return nil, fmt.Errorf("%s cannot be pinned, because only the built-in registry has its source: "+
			"back that registry up, or keep the uploaded folder", d.Name)
	case !record.Pin(&spec.ModelSource, revision):
		return nil, fmt.Errorf("%s cannot be pinned, because its source names no commit, as a bucket or a volume never "+
			"does: give each version a folder that nobody overwrites, or name a second registry", d.Name)
	case modeluse.IsGenerated(d):
		return nil, fmt.Errorf("%s stands for the annotation %s: to pin it, end the model's name there with @%s",
			d.Name, modeluse.Annotation, revision)
	}
	annotations := maps.Clone(d.Annotations)
	maps.DeleteFunc(annotations, func(key, _ string) bool {
		return strings.HasPrefix(key, "shoal.dev/") || key == corev1.LastAppliedConfigAnnotation
	})
	return &v1alpha1.ModelDistribution{
		TypeMeta:   d.TypeMeta,
		ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: d.Name, Labels: d.Labels, Annotations: annotations},
		Spec:       *spec,
	}, nil
}
