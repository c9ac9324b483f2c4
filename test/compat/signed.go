package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const policyFile = "policy.yaml"

// writeSigned brings signed models to a node that enforces a policy. Then it removes the signatures
// from the registry, and the mirror's folder, so only the node still has them.
func (r *region) writeSigned(ctx context.Context) error {
	if err := r.pushModels(ctx); err != nil {
		return err
	}
	var repos []*registry.Repository
	for _, model := range []string{tagged, pinned} {
		repo, err := registry.Open(r.registry.Addr().String()+"/models/"+model, registry.Config{PlainHTTP: true})
		if err != nil {
			return err
		}
		defer repo.Close()
		repos = append(repos, repo)
	}
	key, err := sign(ctx, repos[0], repos[1])
	if err != nil {
		return err
	}
	policy := "rules:\n" + signaturetest.Rule("enforce", "*", key)
	if err := os.WriteFile(r.Path(policyFile), []byte(policy), 0o644); err != nil {
		return err
	}
	if err := r.openSigned(ctx); err != nil {
		return err
	}
	if err := r.Mirror.Stop(wait.Patience); err != nil {
		return err
	}
	return errors.Join(disk.RemoveTree(r.Mirror.Dir), unsign(ctx, repos[0]), unsign(ctx, repos[1]))
}

// openSigned checks that the node makes its models available under the policy.
func (r *region) openSigned(ctx context.Context) error {
	if err := r.startServices(ctx); err != nil {
		return err
	}
	node, err := r.startPeer(ctx, "new", "--signature-policy", r.Path(policyFile))
	if err != nil {
		return err
	}
	return node.Stop(wait.Patience)
}

// sign signs the tag v1 of two repositories with a new key: one as cosign 3 does, and one as cosign 2.
func sign(ctx context.Context, withBundle, withTag *registry.Repository) (key *signaturetest.Key, err error) {
	first, err := withBundle.Resolve(ctx, "v1")
	if err != nil {
		return nil, err
	}
	second, err := withTag.Resolve(ctx, "v1")
	if err != nil {
		return nil, err
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("sign: %v", cause)
		}
	}()
	t := noTest{context: func() context.Context { return ctx }}
	key = signaturetest.NewKey(t)
	key.Sign(t, withBundle, first.Digest)
	key.SignLegacy(t, withTag, second.Digest)
	return key, nil
}

// unsign removes the tags through which clients find the signatures of v1.
func unsign(ctx context.Context, repo *registry.Repository) error {
	tags, err := repo.ListTags(ctx)
	for _, tag := range tags {
		if strings.HasPrefix(tag, "sha256-") {
			err = errors.Join(err, repo.Untag(ctx, tag))
		}
	}
	return err
}

// noTest lets a command use package signaturetest. Fatal panics, and sign recovers.
type noTest struct {
	testing.TB
	context func() context.Context
}

func (noTest) Helper()                    {}
func (noTest) Fatal(args ...any)          { panic(fmt.Sprint(args...)) }
func (t noTest) Context() context.Context { return t.context() }
