package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/pullapi"
)

// caller is the sender of a request. If Config.Identify is nil, callers are unknown, and may read everything that the
// mirror can read.
type caller struct {
	certs.Identity
	known bool
}

// decisionKey identifies a cached decision: which account the nodes of a cluster use to read a manifest or blob.
type decisionKey struct {
	version int // of the desired images
	cluster string
	repo    Repository
	what    string
}

// podRead is a blob that a node reads because its registry gives it to one of the node's Pods.
type podRead struct {
	node   certs.Identity
	repo   Repository
	digest digest.Digest
}

const (
	// decisionFor is how long a decision is remembered. Whether upstream lets the account read the image is checked
	// separately.
	decisionFor  = time.Minute
	maxDecisions = 1 << 16
	// podReadFor is how long a podRead is remembered after its last use. It is longer than the pauses in a transfer.
	podReadFor  = 10 * time.Minute
	maxPodReads = 1 << 16
)

// deniedError says that a node may not read an image, although the mirror could.
type deniedError struct{ repo Repository }

// Error implements error.
func (e *deniedError) Error() string {
	return fmt.Sprintf("no model of this cluster has the image %s/%s, and its registry wants a login for it: create a ModelDistribution for the image, or name a Secret with a login in the Pod", e.repo.Upstream, e.repo.Name)
}

// authorizeNode decides whether a node may read target, and returns repo with the account to use. A node may read:
//  1. the images that its cluster's models need, with the credentials for these models;
//  2. what a registry gives to one of the node's Pods;
//  3. public images.
//
// The error is a *deniedError, or says why upstream does not send the image.
func (m *Mirror) authorizeNode(ctx context.Context, who caller, repo Repository, target pullapi.Target) (Repository, error) {
	if !who.known || m.cfg.Tracker == nil {
		if desired, _ := m.desired.imagesOf(nil, repo); len(desired) > 0 {
			return repo.as(desired[0].account), nil
		}
		return repo, nil
	}
	version, _ := m.desired.state()
	allowed, desiredErr := m.accountForDesired(ctx, who, repo, target)
	if allowed != nil {
		return repo.as(*allowed), nil
	}
	if target.Kind == pullapi.Tags || target.Kind == pullapi.Referrers {
		return repo.as(anonymous), nil
	}
	if a, ok := m.accountForPodRead(who, repo, target); ok {
		return repo.as(a), nil
	}
	publicErr := m.checkReadable(ctx, repo.as(anonymous), target)
	if publicErr == nil {
		return repo.as(anonymous), nil
	}
	if desiredErr == nil {
		// The node may know a new model before the mirror does.
		changed, err := m.awaitDesired(ctx, version)
		if err != nil {
			return repo, err
		}
		if changed {
			if allowed, desiredErr = m.accountForDesired(ctx, who, repo, target); allowed != nil {
				return repo.as(*allowed), nil
			}
		}
	}
	switch {
	case desiredErr != nil:
		return repo, desiredErr
	case refused(publicErr):
		return repo, &deniedError{repo}
	}
	return repo, publicErr
}

// accountForDesired returns the account with which a node may read target, if a model of the node's cluster needs
// target. Otherwise it returns nil. The error says why a desired image in this repository cannot be read.
func (m *Mirror) accountForDesired(ctx context.Context, who caller, repo Repository, target pullapi.Target) (*account, error) {
	desired, version := m.desired.imagesOf(&who.Cluster, repo)
	if len(desired) == 0 {
		return nil, nil //nolint:nilnil // nil means that no model needs it
	}
	key := decisionKey{version, who.Cluster, repo, target.Reference}
	if a, _, fresh := m.decisions.Get(key, time.Now()); fresh && target.Kind != pullapi.Tags {
		return &a, nil
	}
	d, isDigest := target.Digest()
	var errs []error
	for _, image := range desired {
		found := target.Kind == pullapi.Manifests && target.Reference == image.reference
		if !found && isDigest {
			var err error
			found, err = m.imageHas(ctx, repo.as(image.account), image.reference, d)
			errs = append(errs, err)
		}
		if found {
			m.decisions.Put(key, image.account, time.Now())
			return &image.account, nil
		}
	}
	return nil, errors.Join(errs...)
}

// accountForPodRead returns the account with which a node may read target for one of its Pods.
func (m *Mirror) accountForPodRead(who caller, repo Repository, target pullapi.Target) (a account, ok bool) {
	d, isDigest := target.Digest()
	if !isDigest {
		return "", false
	}
	key, now := podRead{who.Identity, repo, d}, time.Now()
	a, _, fresh := m.podReads.Get(key, now)
	if fresh {
		m.podReads.Put(key, a, now)
	}
	return a, fresh
}

// checkReadable returns an error if upstream does not let the repository's account read target.
func (m *Mirror) checkReadable(ctx context.Context, repo Repository, target pullapi.Target) error {
	if target.Kind == pullapi.Manifests {
		_, err := m.Manifest(ctx, repo, target.Reference)
		return err
	}
	d, _ := target.Digest()
	_, err := m.Stat(ctx, repo, d)
	return err
}
