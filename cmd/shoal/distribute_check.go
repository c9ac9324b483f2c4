package main

import (
	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// checkUpload returns an error if source cannot become the model of md. A version that is packed
// already may fail newer checks: publish.Pack takes its files only if they give its digest again.
func (f *distributeFlags) checkUpload(cmd *cobra.Command, source string, config *rest.Config, md *v1alpha1.ModelDistribution) error {
	refused := f.uploader.Check(cmd, source)
	if !publish.IsRefusal(refused) || f.print {
		return refused
	}
	client, err := distribution.NewClient(config, md.Namespace, true)
	if err != nil {
		return refused
	}
	if existing, err := client.Get(cmd.Context(), md.Name); err != nil || existing.Status.Digest == "" {
		return refused
	}
	return nil
}
