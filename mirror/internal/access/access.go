package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Caller is the sender of a request. If Config.Identify is nil, callers are unknown, and may read everything that the
// mirror can read.
type Caller struct {
	certs.Identity
	Known bool
}

// decisionKey identifies a cached decision: which account the nodes of a cluster use to read a manifest or blob.
type decisionKey struct {
	version int // of the desired images
	cluster string
	repo    upstreams.Repository
	kind    pullapi.Kind
	what    string
}

// podRead is a blob that a node reads because its registry gives it to one of the node's Pods.
type podRead struct {
	node   certs.Identity
	repo   upstreams.Repository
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

// DeniedError says that a node may not read an image, although the mirror could.
type DeniedError struct{ repo upstreams.Repository }

// Error implements error.
func (e *DeniedError) Error() string {
	return fmt.Sprintf("no model of this cluster has the image %s/%s, and its registry wants a login for it: create a ModelDistribution for the image, or name a Secret with a login in the Pod", e.repo.Upstream, e.repo.Name)
}

// AuthorizeNode decides whether a node may read target, and returns repo with the account to use. A node may read:
//  1. the images that its cluster's models need, their signatures, and the finished layers of its unfinished models,
//     with the credentials for these models;
//  2. what a registry gives to one of the node's Pods;
//  3. public images.
//
// The error is a *DeniedError, or says why upstream does not send the image.
func (c *Checker) AuthorizeNode(ctx context.Context, who Caller, repo upstreams.Repository, target pullapi.Target) (upstreams.Repository, error) {
	if !who.Known || c.cfg.AwaitDesired == nil {
		if desired, _ := c.desired.imagesOf(nil, repo); len(desired) > 0 {
			return repo.As(desired[0].account), nil
		}
		return repo, nil
	}
	asked := target
	target, isList := signedManifest(target) // a node may list the signatures of what it may read
	version := c.Version()
	allowed, desiredErr := c.accountForModel(ctx, who, repo, target)
	if allowed != nil {
		return repo.As(*allowed), nil
	}
	if target.Kind == pullapi.Tags {
		return repo.As(upstreams.Anonymous), nil
	}
	if a, ok := c.accountForPodRead(who, repo, target); ok && !isList {
		return repo.As(a), nil
	}
	publicErr := c.checkReadable(ctx, repo.As(upstreams.Anonymous), target)
	if publicErr == nil {
		return repo.As(upstreams.Anonymous), nil
	}
	if desiredErr == nil {
		// The node may know a new model before the mirror does.
		changed, err := c.cfg.AwaitDesired(ctx, version)
		if err != nil {
			return repo, err
		}
		if changed {
			if allowed, desiredErr = c.accountForModel(ctx, who, repo, target); allowed != nil {
				return repo.As(*allowed), nil
			}
		}
	}
	allowed, signatureErr := c.accountForSignature(ctx, who, repo, target, true)
	switch {
	case allowed != nil:
		return repo.As(*allowed), nil
	case signatureErr != nil:
		return repo, signatureErr
	case desiredErr != nil:
		return repo, desiredErr
	case isList && upstreams.Refused(publicErr) && c.checkReadable(ctx, repo.As(upstreams.Anonymous), asked) == nil:
		return repo.As(upstreams.Anonymous), nil // a public repository may have signatures without their image
	case upstreams.Refused(publicErr):
		return repo, &DeniedError{repo}
	}
	return repo, publicErr
}

// accountForDesired returns the account with which a node may read target, if a model of the node's cluster needs
// target. Otherwise it returns nil. The error says why a desired image in this repository cannot be read.
func (c *Checker) accountForDesired(ctx context.Context, who Caller, repo upstreams.Repository, target pullapi.Target) (*upstreams.Account, error) {
	desired, version := c.desired.imagesOf(&who.Cluster, repo)
	if len(desired) == 0 {
		return nil, nil //nolint:nilnil // nil means that no model needs it
	}
	key := decisionKey{version, who.Cluster, repo, target.Kind, target.Reference}
	if a, _, fresh := c.decisions.Get(key, time.Now()); fresh && target.Kind != pullapi.Tags {
		return &a, nil
	}
	d, isDigest := target.Digest()
	var errs []error
	for _, image := range c.refusedLast(ctx, repo, desired, target) {
		found := target.Kind == pullapi.Manifests && target.Reference == image.reference
		if !found && isDigest {
			var err error
			found, err = c.imageHas(ctx, repo.As(image.account), image.reference, d)
			errs = append(errs, err)
		}
		if found {
			c.decisions.Put(key, image.account, time.Now())
			return &image.account, nil
		}
	}
	if allowed, err := c.accountForSignature(ctx, who, repo, target, false); allowed != nil || err != nil {
		return allowed, err
	}
	return nil, errors.Join(errs...)
}

// refusedLast moves the images whose account may not read target to the end. Several namespaces can
// name a repository, and the expired login of one must not hide that of another.
func (c *Checker) refusedLast(ctx context.Context, repo upstreams.Repository, all []desiredImage, target pullapi.Target) []desiredImage {
	several := slices.ContainsFunc(all, func(image desiredImage) bool { return image.account != all[0].account })
	if !several || target.Kind == pullapi.Tags {
		return all
	}
	var others, refused []desiredImage
	isRefused := map[upstreams.Account]bool{}
	for _, image := range all {
		if _, asked := isRefused[image.account]; !asked {
			isRefused[image.account] = c.isRefused(ctx, repo.As(image.account), target)
		}
		if isRefused[image.account] {
			refused = append(refused, image)
		} else {
			others = append(others, image)
		}
	}
	return append(others, refused...)
}

// isRefused asks by digest, because the accounts of a cluster share what the mirror knows about tags.
func (c *Checker) isRefused(ctx context.Context, repo upstreams.Repository, target pullapi.Target) bool {
	if _, isDigest := target.Digest(); !isDigest {
		manifest, err := c.cfg.Manifests.Manifest(ctx, repo, target.Reference)
		if err != nil {
			return upstreams.Refused(err)
		}
		target.Reference = manifest.Digest.String()
	}
	return upstreams.Refused(c.checkReadable(ctx, repo, target))
}

// accountForPodRead returns the account with which a node may read target for one of its Pods.
func (c *Checker) accountForPodRead(who Caller, repo upstreams.Repository, target pullapi.Target) (a upstreams.Account, ok bool) {
	d, isDigest := target.Digest()
	if !isDigest {
		return "", false
	}
	key, now := podRead{who.Identity, repo, d}, time.Now()
	a, _, fresh := c.podReads.Get(key, now)
	if fresh {
		c.podReads.Put(key, a, now)
	}
	return a, fresh
}

// checkReadable returns an error if upstream does not let the repository's account read target.
func (c *Checker) checkReadable(ctx context.Context, repo upstreams.Repository, target pullapi.Target) error {
	if target.Kind == pullapi.Manifests {
		_, err := c.cfg.Manifests.Manifest(ctx, repo, target.Reference)
		return err
	}
	d, _ := target.Digest()
	if target.Kind == pullapi.Referrers {
		_, err := c.cfg.Manifests.Referrers(ctx, repo, d)
		return err
	}
	_, err := c.cfg.Blobs.Stat(ctx, repo, d)
	return err
}
