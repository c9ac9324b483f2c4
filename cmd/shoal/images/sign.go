package images

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/registry"
)

// SigningFlags are the part of shoal sign that reaches a registry, as shoal push does.
type SigningFlags struct{ registry registryFlags }

// Register adds the flags.
func (f *SigningFlags) Register(cmd *cobra.Command) {
	f.registry.register(cmd, "", "the model's registry")
}

// Open returns the repository of reference, with the credentials of "docker login".
func (f *SigningFlags) Open(ctx context.Context, reference string) (*registry.Repository, error) {
	return f.registry.open(ctx, reference, nil)
}

// ForCosign returns the flags of cosign that have the same meaning.
func (f *SigningFlags) ForCosign() (flags []string) {
	if f.registry.plainHTTP {
		flags = append(flags, "--allow-http-registry")
	}
	if f.registry.ca != "" {
		flags = append(flags, "--registry-cacert="+f.registry.ca)
	}
	return flags
}
