package distribution

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"

	"github.com/opencontainers/go-digest"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// SignOptions are the options of Sign.
type SignOptions struct {
	// Name stands for one ModelDistribution: see Client.Find.
	Name string
	// Verify runs `cosign verify` instead of `cosign sign`.
	Verify bool
	// Flags are passed to cosign.
	Flags []string
	// Open opens an image in any registry but the built-in one, with the user's login.
	Open func(ctx context.Context, reference string) (*registry.Repository, error)
	// In, Out and Progress are the standard streams of cosign. Progress also gets the text of Sign.
	In            io.Reader
	Out, Progress io.Writer
}

// Sign runs the cosign of PATH on the image from which the hub copies a model's signatures. It returns an error unless
// the registry has a new signature afterwards.
func (c *Client) Sign(ctx context.Context, opts SignOptions) error {
	program, err := exec.LookPath("cosign")
	if err != nil {
		return fmt.Errorf("install cosign (github.com/sigstore/cosign): %w", err)
	}
	md, err := c.FindOne(ctx, opts.Name)
	if err != nil {
		return err
	}
	is := selection{md.Namespace, md.Name}
	s := &signing{SignOptions: opts, program: program, login: c.newLogin(is, opts.Progress)}
	if err := s.run(ctx, md); err != nil {
		return fmt.Errorf("modeldistribution %s/%s: %w", is.namespace, is.name, err)
	}
	return nil
}

// signing is one call of Sign.
type signing struct {
	SignOptions
	program string
	login   *distribution // reaches the built-in registry as an upload does
	image   orasregistry.Reference
}

func (s *signing) digest() digest.Digest { return digest.Digest(s.image.Reference) }

func (s *signing) run(ctx context.Context, md *v1alpha1.ModelDistribution) (err error) {
	if s.image, err = imageToSign(md); err != nil {
		return err
	}
	fmt.Fprintf(s.Progress, "model:    %s:%s\nsource:   %q\nrevision: %q\nimage:    %s\n",
		md.Spec.ModelName, md.Spec.ModelVersion, diagnosis.SourceText(&md.Spec.ModelSource), md.Status.Revision, s.image)
	if s.image.Registry == builtin.Host {
		err = s.runOnBuiltIn(ctx, md)
	} else {
		err = s.runDirectly(ctx)
	}
	if err != nil || s.Verify {
		return err
	}
	fmt.Fprintf(s.Progress, "modeldistribution %s/%s signed\n", md.Namespace, md.Name)
	if err := s.login.annotate(ctx, v1alpha1.SignedAtAnnotation, time.Now().UTC().Format(time.RFC3339Nano)); err != nil {
		fmt.Fprintln(s.Progress, "note: the hub cannot be told, and finds the signature at its next check:", err)
	}
	return nil
}

func imageToSign(md *v1alpha1.ModelDistribution) (orasregistry.Reference, error) {
	image, err := orasregistry.ParseReference(md.Status.FirstImage)
	switch {
	case md.DeletionTimestamp != nil:
		return image, errors.New("it is being deleted")
	case md.Status.Digest == "":
		return image, fmt.Errorf("it is not packed yet: see shoal explain %s -n %s", md.Name, md.Namespace)
	case md.Status.FirstImage == "":
		return image, errors.New("the hub names no image to sign: upgrade Shoal in the cluster, with its CRDs")
	case err != nil || image.ValidateReferenceAsDigest() != nil || image.Reference != md.Status.Digest:
		return image, fmt.Errorf("status.firstImage is %.300q, which is not the image of status.digest", md.Status.FirstImage)
	}
	return image, nil
}

func (s *signing) runDirectly(ctx context.Context) error {
	repo, err := s.Open(ctx, s.image.String())
	if err != nil {
		return err
	}
	defer repo.Close()
	return s.runCosign(ctx, repo, s.image.Registry)
}

// runOnBuiltIn gets a login that only adds signatures, and ends it afterwards.
func (s *signing) runOnBuiltIn(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	client, logOut, err := s.login.logIn(ctx, md, builtin.SigningKeyOf(s.login.password))
	if err != nil {
		return err
	}
	defer logOut()
	return s.runThroughProxy(ctx, client)
}
