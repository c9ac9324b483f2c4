package v1alpha1

import (
	"cmp"
	"fmt"
)

// Four fields of a spec had other names in release 0.0.1. Kubernetes would drop them from stored objects
// if the CRDs lacked them, so they stand beside today's.

// ResolveAliases copies the values of deprecated fields into the fields that replace them, where those
// are empty. Call it on a spec from an API server, and then read only today's fields. It returns advice
// for each deprecated field that is set.
func (s *ModelDistributionSpec) ResolveAliases() (advice []string) {
	rename := func(field, now string) {
		advice = append(advice, fmt.Sprintf("spec.%s is deprecated: rename it to %s", field, now))
	}
	if source := &s.ModelSource; source.Registry != nil {
		source.Image = cmp.Or(source.Image, source.Registry.DeepCopy())
		rename("modelSource.registry", "image")
	}
	if s3 := s.ModelSource.S3; s3 != nil && s3.Prefix != "" {
		s3.Path = cmp.Or(s3.Path, s3.Prefix)
		rename("modelSource.s3.prefix", "path")
	}
	for i := range s.Targets.Registries {
		if r := &s.Targets.Registries[i]; r.Registry != "" {
			r.Host = cmp.Or(r.Host, r.Registry)
			rename(fmt.Sprintf("targets.registries[%d].registry", i), "host")
		}
	}
	if c := s.Targets.Clusters; c != nil && c.PreloadConfig.ResolveAliases() {
		rename("targets.clusters.preloadConfig.nodes", "nodeCount")
	}
	return advice
}

// DeprecatedFields returns the advice of ResolveAliases, and does not change s.
func (s *ModelDistributionSpec) DeprecatedFields() []string { return s.DeepCopy().ResolveAliases() }

// ResolveAliases is like that of ModelDistributionSpec. It reports whether a deprecated field is set.
// p may be nil.
func (p *PreloadConfig) ResolveAliases() bool {
	if p == nil || p.Nodes == nil {
		return false
	}
	p.NodeCount = cmp.Or(p.NodeCount, new(*p.Nodes))
	return true
}
