package registries

import (
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// SetDefaultRegistry names the built-in registry in md if it names no other one. The result is not for the API server.
func SetDefaultRegistry(md *v1alpha1.ModelDistribution) {
	if len(md.Spec.Targets.Registries) == 0 {
		md.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{
			Host: builtin.Host, Namespace: v1alpha1.RepositoryName(md.Namespace),
			Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric},
		}}
	}
}

// BuiltInLocation returns the place of md's image in the built-in registry, whether md uses it or not.
func BuiltInLocation(md *v1alpha1.ModelDistribution) Location {
	return Location{Host: builtin.Host, Repository: md.Namespace + "/" + string(md.Spec.ModelName), Tag: string(md.Spec.ModelVersion)}
}

// IsUpload reports whether the source of md is its own image in the built-in registry, which a person uploads.
func IsUpload(md *v1alpha1.ModelDistribution) bool {
	source, own := md.Spec.ModelSource.Image, BuiltInLocation(md).Reference()
	return source != nil && (source.Reference == own || md.Status.Digest != "" && source.Reference == own+"@"+md.Status.Digest)
}

// HasBuiltInSource reports whether the source of a spec is any image in the built-in registry.
func HasBuiltInSource(spec *v1alpha1.ModelDistributionSpec) bool {
	if spec.ModelSource.Image == nil {
		return false
	}
	l, _, err := ImageLocation(spec.ModelSource.Image)
	return err == nil && l.Host == builtin.Host
}

// ErrBuiltInOff means that a ModelDistribution needs the built-in registry, and that the hub has none.
var ErrBuiltInOff error = problem.New("the built-in registry is turned off").Advise(
	problem.Helm|problem.Models,
	"name a registry in spec.targets.registries, or set the Helm value registry.enabled to true")

// openBuiltIn opens a repository of the built-in registry. The hub's certificate is valid for all of them, so this is
// what keeps a namespace from using the hub to read or write the models of another one.
func (c *Client) openBuiltIn(namespace string, l Location, cfg registry.Config) (*registry.Repository, error) {
	switch {
	case !builtin.InNamespace(l.Repository, namespace):
		return nil, problem.New("%s/%s does not belong to the namespace %s",
			l.Host, l.Repository, namespace).Advise(problem.Models, "to get a model of another "+
			"namespace, add yours to spec.targets.clusters.namespaces of its ModelDistribution")
	case c.BuiltIn == nil:
		return nil, ErrBuiltInOff
	}
	cfg.Liveness = nil // the hub watches this registry, and continues as soon as it is back
	return c.BuiltIn.Open(l.Repository, cfg)
}
