package v1alpha1

import (
	"cmp"
	"fmt"
)

// This file has the names of release 0.0.1. The fields with such names stand beside today's.

// RegistrySource is an earlier name of ImageSource.
//
// Deprecated: use ImageSource.
// +kubebuilder:object:generate=false
type RegistrySource = ImageSource

// HubModel is an earlier name of ModelHubName.
//
// Deprecated: use ModelHubName.
// +kubebuilder:object:generate=false
type HubModel = ModelHubName

// PhasePreloading is never written any more, because Ready does not wait for preloading.
//
// Deprecated: use ConditionPreloaded.
const PhasePreloading Phase = "Preloading"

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

// ResolveAliases is like that of ModelDistributionSpec. It reports whether a deprecated field is set.
// p may be nil.
func (p *PreloadConfig) ResolveAliases() bool {
	if p == nil || p.Nodes == nil {
		return false
	}
	p.NodeCount = cmp.Or(p.NodeCount, new(*p.Nodes))
	return true
}
