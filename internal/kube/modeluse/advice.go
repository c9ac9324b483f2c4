package modeluse

import (
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/choice"
)

// Advice is a warning of the packing, applied to an entry of the annotation.
type Advice struct {
	Problem string
	// Words are the remedy: options of the entry, or further entries. They may be "".
	Words string
	// Needed means that the program fails without them. Otherwise, they only save space.
	Needed bool
}

// ReadWarning splits a warning in the status of a ModelDistribution.
func ReadWarning(warning string) Advice {
	needed := strings.LastIndex(warning, choice.AddNeeded)
	smaller := strings.LastIndex(warning, choice.AddSmaller)
	switch {
	case needed > smaller:
		return Advice{Problem: warning[:needed], Words: warning[needed+len(choice.AddNeeded):], Needed: true}
	case smaller > needed:
		return Advice{Problem: warning[:smaller], Words: warning[smaller+len(choice.AddSmaller):]}
	}
	return Advice{Problem: warning}
}

// Apply returns the entries after the advice for the one at index i. New entries come last, so that the others keep
// their variables. A repository that the Pod lists already is not added again.
func (a Advice) Apply(models []Model, i int) ([]Model, error) {
	m := models[i]
	if strings.Contains(a.Words, "weights=") {
		m.Weights = ""
	}
	entries, err := parse(m.String() + " " + a.Words)
	if err != nil {
		return nil, err
	}
	models = slices.Clone(models)
	models[i] = entries[0]
	for _, added := range entries[1:] {
		if slices.ContainsFunc(models, func(o Model) bool { return o.Kind == added.Kind && o.Name == added.Name }) {
			continue
		}
		if added.Containers = m.Containers; added.Kind == m.Kind {
			added.Endpoint, added.Secret, added.Online = m.Endpoint, m.Secret, m.Online
		}
		models = append(models, added)
	}
	return models, nil
}

// Text returns the annotation that names models.
func Text(models []Model) string {
	entries := make([]string, len(models))
	for i, m := range models {
		entries[i] = m.String()
	}
	return strings.Join(entries, " ")
}
