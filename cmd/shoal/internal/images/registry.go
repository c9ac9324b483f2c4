package images

import (
	"context"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// registryFlags say how a registry is reached.
type registryFlags struct {
	plainHTTP bool
	tls       registry.TLSFiles
	help      registry.Help // the names of these flags, for errors
	retry     registry.Retry
	// logIn is nil if the command does not read the built-in registry.
	logIn LogInFunc
}

// LogInFunc returns a way to one image of the built-in registry. Unless it fails, the caller calls logOut.
type LogInFunc func(ctx context.Context, image orasregistry.Reference) (client *builtin.Client, logOut func(), err error)

// ClusterFlags adds the flags that choose a cluster to a command, and returns the way to its built-in registry.
type ClusterFlags func(*cobra.Command) LogInFunc

// register adds the flags. A command with two registries gives each its own prefix. The parameter which names the
// registry in the help texts, such as "the registry of SRC".
func (f *registryFlags) register(cmd *cobra.Command, prefix, which string) {
	f.help = registry.Help{
		PlainHTTP: "--" + prefix + "plain-http", CA: "--" + prefix + "ca",
		ClientCert: "with --" + prefix + "client-cert and --" + prefix + "client-key",
	}
	cmd.Flags().BoolVar(&f.plainHTTP, prefix+"plain-http", false, "use HTTP instead of HTTPS for "+which+" (a registry on this machine needs no flag)")
	cmd.Flags().StringVar(&f.tls.CA, prefix+"ca", "", "file with a certificate authority (PEM) to trust for "+which+", in addition to those of the system")
	cmd.Flags().StringVar(&f.tls.ClientCert, prefix+"client-cert", "", "file with a client certificate (PEM), if "+which+" demands one")
	cmd.Flags().StringVar(&f.tls.ClientKey, prefix+"client-key", "", "file with the key (PEM) of --"+prefix+"client-cert (default: the same file)")
}

// open returns the repository of reference. It uses the credentials of "docker login". t shows retries; it may be nil.
func (f *registryFlags) open(ctx context.Context, reference string, t *transferDisplay) (*registry.Repository, error) {
	if err := checkReference(reference); err != nil {
		return nil, err
	}
	if f.plainHTTP && f.tls.ClientCert != "" {
		return nil, fmt.Errorf("a client certificate needs HTTPS: remove %s, or the certificate", f.help.PlainHTTP)
	}
	config, err := f.tls.Load()
	if err != nil {
		return nil, f.blameFlag(err)
	}
	cfg := registry.Config{Help: f.help, TLS: config, PlainHTTP: f.plainHTTP, Retry: f.retry}
	if config == nil && !f.plainHTTP {
		cfg.PlainHTTP = registry.SpeaksPlainHTTP(ctx, reference)
	}
	if t != nil {
		cfg.Retrying = t.retrying
	}
	if !cfg.PlainHTTP { // the login of a cloud role is sent only by HTTPS
		logins, err := cloud.UserLogins()
		if err != nil {
			return nil, err
		}
		parsed, _ := orasregistry.ParseReference(reference) // Open reports the error
		cfg.Credential = logins.For(parsed.Repository)
	}
	return registry.Open(reference, cfg)
}

// LookUpTag returns the digest that a reference names now. It asks once, with the credentials of "docker login".
func LookUpTag(ctx context.Context, reference string) (digest.Digest, error) {
	flags := registryFlags{retry: registry.Retry{Tries: 1}}
	repo, err := flags.open(ctx, reference, nil)
	if err != nil {
		return "", err
	}
	defer repo.Close()
	return repo.CurrentDigest(ctx, repo.Reference.ReferenceOrDefault(), "")
}

// blameFlag names the flag --ca in an error of its file. The other files' errors say what they are for.
func (f *registryFlags) blameFlag(err error) error {
	if f.tls == (registry.TLSFiles{CA: f.tls.CA}) {
		return fmt.Errorf("%s: %w", f.help.CA, err)
	}
	return err
}

// openImage is like open, but reference must have a tag or a digest, and may be in the built-in registry. Unless there
// is an error, the caller calls end.
func (f *registryFlags) openImage(ctx context.Context, reference string, t *transferDisplay) (_ *registry.Repository, end func(), _ error) {
	if image, err := userinput.ParseReference(reference); err == nil && isBuiltIn(image) && f.logIn != nil {
		return f.openBuiltIn(ctx, image, t)
	}
	repo, err := f.open(ctx, reference, t)
	if err != nil {
		return nil, nil, err
	}
	if repo.Reference.Reference == "" {
		return nil, nil, fmt.Errorf("%s names no image: add a tag, as in %s:v1", reference, reference)
	}
	return repo, repo.Close, nil
}

func isBuiltIn(image orasregistry.Reference) bool {
	return strings.EqualFold(image.Registry, builtin.Host)
}

func (f *registryFlags) openBuiltIn(ctx context.Context, image orasregistry.Reference, t *transferDisplay) (_ *registry.Repository, end func(), _ error) {
	client, logOut, err := f.logIn(ctx, image)
	if err != nil {
		return nil, nil, err
	}
	cfg := registry.Config{Retry: f.retry}
	if t != nil {
		cfg.Retrying = t.retrying
	}
	repo, err := client.Open(image.Repository, cfg)
	if err != nil {
		logOut()
		return nil, nil, err
	}
	repo.Reference.Reference = image.Reference
	return repo, func() {
		repo.Close()
		logOut()
	}, nil
}

const builtInAdvice = "%s is in a cluster's built-in registry, which has no address. " +
	"To put a model into it, use shoal distribute. To get one out, use shoal pull or shoal copy"

// checkReference also refuses a reference for which docker would use its default registry.
func checkReference(reference string) error {
	if layout, _ := ocilayout.Parse(reference); layout != nil {
		return fmt.Errorf("%s is an OCI layout: bring it to a registry with shoal copy", reference)
	}
	ref, err := userinput.ParseReference(reference)
	if err == nil && isBuiltIn(ref) {
		return fmt.Errorf(builtInAdvice, reference)
	}
	if err == nil && !strings.ContainsAny(ref.Registry, ".:") && ref.Registry != "localhost" {
		return fmt.Errorf("%s names no registry: write HOST/%s", reference, reference)
	}
	return err
}
