package distribution

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Find returns the ModelDistributions of the client's namespace that a user means by what: a name,
// or a model as the annotation writes it (hf://OWNER/NAME, oci://..., s3://...). A model without a
// revision and options stands for all its revisions. Find returns at least one, or an error.
func (c *Client) Find(ctx context.Context, what string) ([]*v1alpha1.ModelDistribution, error) {
	return c.findIn(ctx, c.namespace, what)
}

// FindOne is Find for commands that need one ModelDistribution. If there are several, the error names them.
func (c *Client) FindOne(ctx context.Context, what string) (*v1alpha1.ModelDistribution, error) {
	found, err := c.Find(ctx, what)
	if err != nil {
		return nil, err
	}
	if len(found) > 1 {
		var names []string
		for _, d := range found {
			names = append(names, d.Name)
		}
		return nil, fmt.Errorf("%s stands for %d ModelDistributions, so give one of their names: %s",
			what, len(found), strings.Join(names, ", "))
	}
	return found[0], nil
}

// findIn is Find in a namespace, or in all if that is "".
func (c *Client) findIn(ctx context.Context, namespace, what string) ([]*v1alpha1.ModelDistribution, error) {
	q, err := parseQuery(what)
	if err != nil {
		return nil, err
	}
	if isName(what) && namespace != "" { // the user may lack the right to list
		d, err := c.get(ctx, selection{namespace, what})
		if err != nil {
			return nil, err
		}
		return []*v1alpha1.ModelDistribution{d}, nil
	}
	all, _, err := c.list(ctx, selection{namespace: namespace})
	if err != nil {
		return nil, err
	}
	if all = q.filter(all); len(all) > 0 {
		return all, nil
	}
	if namespace == "" {
		return nil, fmt.Errorf("%w for %s in any namespace", errNoObject, what)
	}
	return nil, fmt.Errorf("%w for %s in namespace %s: check --namespace, and see the models with shoal status",
		errNoObject, what, namespace)
}

// query is how a user has named ModelDistributions: by their name, or by their sources.
type query struct {
	name    string
	sources []*v1alpha1.ModelSource
	// same reports whether one of sources stands for the source of a ModelDistribution.
	same func(written, has *v1alpha1.ModelSource) bool
}

// parseQuery returns the query of Find.
func parseQuery(what string) (query, error) {
	// Parse drops @main, so only the text shows whether the user has written a revision.
	if strings.ContainsAny(what, "@=") {
		return parseExactly(what, sameChoice)
	}
	switch scheme, _, _ := strings.Cut(what, "://"); modeluse.Kind(scheme) {
	case modeluse.OSS: // an annotation needs these options, but sameAddress ignores them
		what += " region=any"
	case modeluse.Azure:
		what += " account=any"
	}
	return parseExactly(what, sameAddress)
}

// parseExactly takes a name, or sources with all that an annotation needs.
func parseExactly(what string, same func(written, has *v1alpha1.ModelSource) bool) (query, error) {
	if isName(what) {
		return query{name: what, same: same}, nil
	}
	models, err := modeluse.Parse(what)
	q := query{same: same}
	for _, m := range models {
		q.sources = append(q.sources, new(m.Spec("", "").ModelSource))
	}
	return q, err
}

// isName reports whether what can only be the name of a ModelDistribution.
func isName(what string) bool { return !strings.Contains(what, "/") }

// filter returns those of all that q means. It does not modify all.
func (q query) filter(all []*v1alpha1.ModelDistribution) (found []*v1alpha1.ModelDistribution) {
	for _, d := range all {
		isSame := func(written *v1alpha1.ModelSource) bool { return q.same(written, &d.Spec.ModelSource) }
		if d.Name == q.name || slices.ContainsFunc(q.sources, isSame) {
			found = append(found, d)
		}
	}
	return found
}

// sameAddress ignores the default revision on a model hub, and the region and endpoint of a bucket.
func sameAddress(written, has *v1alpha1.ModelSource) bool {
	if written.HuggingFace == nil && written.ModelScope == nil {
		return diagnosis.SourceText(written) == diagnosis.SourceText(has)
	}
	name, revision, _ := strings.Cut(diagnosis.SourceText(written), "@")
	hasName, hasRevision, _ := strings.Cut(diagnosis.SourceText(has), "@")
	isAny := revision == "main" || revision == "master" // the address of a web page may name another one
	return strings.EqualFold(name, hasName) && (isAny || revision == hasRevision) && hasChosenFiles(written, has)
}

// sameOrigin ignores the choice of files.
func sameOrigin(written, has *v1alpha1.ModelSource) bool {
	return sources.Origin(written) == sources.Origin(has)
}

func sameChoice(written, has *v1alpha1.ModelSource) bool {
	return sameOrigin(written, has) && hasChosenFiles(written, has)
}

// hasChosenFiles compares only the choices that the user has written.
func hasChosenFiles(written, has *v1alpha1.ModelSource) bool {
	agree := func(written, has []v1alpha1.Glob) bool {
		return len(written) == 0 || slices.Equal(written, slices.Sorted(slices.Values(has)))
	}
	return agree(written.Include, has.Include) && agree(written.Exclude, has.Exclude) &&
		(written.Quantization == "" || strings.EqualFold(written.Quantization, has.Quantization))
}
