package regiontest

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/shoal-project/shoal/internal/certs"
)

// Certs returns the folder with the certificate of an identity, such as "node/a". Only the first
// call issues it, so a daemon restarts with what a test has left there. The authority is in the
// folder "ca", which is created if it is missing.
func (r *Region) Certs(ctx context.Context, identity string) (dir string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	dir = r.Path("certs", identity)
	if slices.Contains(r.issued, identity) {
		return dir, nil
	}
	if err := errors.Join(r.ensureAuthority(ctx), r.issue(ctx, dir, identity)); err != nil {
		return "", err
	}
	r.issued = append(r.issued, identity)
	return dir, nil
}

// Bundle loads what Certs returns.
func (r *Region) Bundle(ctx context.Context, identity string) (*certs.Bundle, error) {
	dir, err := r.Certs(ctx, identity)
	if err != nil {
		return nil, err
	}
	return certs.Load(dir)
}

func (r *Region) ensureAuthority(ctx context.Context) error {
	if _, err := os.Stat(r.Path("ca")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if r.CertsByCommand {
		return r.Run(ctx, "certs", "init", r.Path("ca"))
	}
	return certs.CreateCA(r.Path("ca"))
}

func (r *Region) issue(ctx context.Context, dir, identity string) error {
	if r.CertsByCommand {
		return r.Run(ctx, "certs", "issue", r.Path("ca"), dir, identity)
	}
	id, err := certs.ParseIdentity(identity)
	if err != nil {
		return err
	}
	return certs.Issue(r.Path("ca"), dir, id)
}

func (r *Region) tlsFlag(identity string) string {
	if r.Plaintext {
		return "--plaintext"
	}
	return "--certs=" + r.Path("certs", identity)
}
