package choice

import "context"

// Gaps has a sentence for each sign that files of a model are missing.
type Gaps struct{ Problems, Warnings []string }

func (g *Gaps) add(more Gaps) {
	g.Problems, g.Warnings = append(g.Problems, more.Problems...), append(g.Warnings, more.Warnings...)
}

// FindGaps compares the last listing of a source with the notes of the downloads that have filled it, and with the
// model's own lists of parts. The error is one of the source.
func FindGaps(ctx context.Context, source Source) (Gaps, error) {
	v := inventoryOf(source)
	if v == nil {
		return Gaps{}, nil
	}
	var downloads []Download
	if v.Downloads != nil {
		downloads = v.Downloads()
	}
	// A model hub has what its publisher has chosen, and the notes of a download say what that was.
	all, err := v.findMissingParts(ctx, v.Scheme == "" && len(downloads) == 0)
	for _, d := range downloads {
		all.add(v.gapsOf(ctx, d))
	}
	return all, err
}
