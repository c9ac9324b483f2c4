package registries

import (
	"errors"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/words"
)

// MayMoveTag reports whether md may take the tag at a location from other content: if its spec says so,
// or if the tag has named its image before.
func MayMoveTag(md *v1alpha1.ModelDistribution, l Location) bool {
	return md.Spec.ReplaceTag || slices.ContainsFunc(md.Status.Registries, func(r v1alpha1.RegistryStatus) bool {
		return r.Reference == l.Reference() && r.Digest != "" && r.Digest == md.Status.Digest
	})
}

// WithAdvice adds to an error of package publish what the author of a ModelDistribution can do.
func WithAdvice(err error) error {
	if _, ok := errors.AsType[*publish.TagError](err); ok {
		return problem.New("%w", err).Advise(problem.Models, "use another modelVersion, or set "+
			"spec.replaceTag to true. To deliver that image instead, name it in spec.modelSource.image")
	}
	if _, ok := errors.AsType[*publish.DigestError](err); ok {
		return problem.New("%w", err).Advise(problem.Models,
			"restore its files, or create another ModelDistribution with another modelVersion")
	}
	if incomplete, ok := errors.AsType[*publish.IncompleteError](err); ok {
		return problem.Needing(problem.Models, incompleteError{incomplete})
	}
	return err
}

// incompleteError puts the advice first, because a status cuts a long list of problems off.
type incompleteError struct{ err *publish.IncompleteError }

// Error implements error.
func (e incompleteError) Error() string {
	const remedy = "to pack it nevertheless, set spec.modelSource.allowIncomplete, or add allowIncomplete=true to a Pod's annotation"
	return "the model is incomplete (" + remedy + "): " + words.FirstOf(e.err.Problems, "; ")
}

// Unwrap returns the cause.
func (e incompleteError) Unwrap() error { return e.err }
