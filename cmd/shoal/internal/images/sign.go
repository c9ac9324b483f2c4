package images

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/oci/registry"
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
	files := f.registry.tls
	if files.CA != "" {
		flags = append(flags, "--registry-cacert="+files.CA)
	}
	if files.ClientCert != "" {
		flags = append(flags, "--registry-client-cert="+files.ClientCert,
			"--registry-client-key="+cmp.Or(files.ClientKey, files.ClientCert))
	}
	return flags
}
