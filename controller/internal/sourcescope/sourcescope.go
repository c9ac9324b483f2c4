// Package sourcescope carries to a sources.OpenFunc what the spec of a source does not say: who reads
// it, and by which rules. Packings and surveys set it. Without it, a source gets no role.
package sourcescope

import (
	"context"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/model"
)

// Scope says for whom and how a source is read.
type Scope struct {
	// Namespace is that of the ModelDistribution.
	Namespace string
	Roles     cloud.Policy
	Rules     model.Rules
	// CountRead is that of remote.Options.
	CountRead func(n int)
}

type key struct{}

// With returns a context that carries s.
func With(ctx context.Context, s Scope) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns the Scope of With, or the zero value.
func From(ctx context.Context) Scope {
	s, _ := ctx.Value(key{}).(Scope)
	return s
}
