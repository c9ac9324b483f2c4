//go:build linux

package components

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/internal/kube/extrameta"
)

// metadataFlags are the operator's labels and annotations for what the controller creates.
type metadataFlags struct {
	labels, annotations           []string
	claimLabels, claimAnnotations []string

	parsed extrameta.Config
}

func (f *metadataFlags) register(fl *pflag.FlagSet) {
	fl.StringArrayVar(&f.labels, "label", nil, "KEY=VALUE: a label of every object that the controller creates (repeatable)")
	fl.StringArrayVar(&f.annotations, "annotation", nil, "KEY=VALUE: an annotation of every object that the controller creates (repeatable)")
	fl.StringArrayVar(&f.claimLabels, "claim-label", nil, "KEY=VALUE: a further label of its claims (repeatable)")
	fl.StringArrayVar(&f.claimAnnotations, "claim-annotation", nil, "KEY=VALUE: a further annotation of its claims (repeatable)")
}

func (f *metadataFlags) parse() (err error) {
	if f.parsed.All, err = extrameta.Parse(f.labels, f.annotations); err != nil {
		return fmt.Errorf("--label or --annotation (the chart's commonLabels and commonAnnotations): %w", err)
	}
	if f.parsed.Claims, err = extrameta.Parse(f.claimLabels, f.claimAnnotations); err != nil {
		return fmt.Errorf("--claim-label or --claim-annotation (the chart's claims): %w", err)
	}
	return nil
}
