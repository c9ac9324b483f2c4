package access

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// signedManifest returns the manifest whose signatures target lists. For other targets, it returns target and false.
func signedManifest(target pullapi.Target) (pullapi.Target, bool) {
	d, isTag := sigformat.SubjectOf(target.Reference)
	switch {
	case target.Kind == pullapi.Referrers:
		target.Kind = pullapi.Manifests
	case target.Kind == pullapi.Manifests && isTag:
		target.Reference = d.String()
	default:
		return target, false
	}
	return target, true
}

// accountForSignature is accountForDesired for the referrers of the desired images, and the layers of their signatures.
// A node has usually got the digest from this mirror. With refresh, the lists are read from upstream first, because it
// may come from another one.
func (c *Checker) accountForSignature(ctx context.Context, who Caller, repo upstreams.Repository,
	target pullapi.Target, refresh bool,
) (allowed *upstreams.Account, failed error) {
	d, isDigest := target.Digest()
	if !isDigest {
		return nil, nil //nolint:nilnil // nil means that it is no signature
	}
	desired, version := c.desired.imagesOf(&who.Cluster, repo)
	for _, image := range c.refusedLast(ctx, repo, desired, target) {
		as := repo.As(image.account)
		for _, root := range c.desired.recentDigests(repo, image.reference) {
			if refresh {
				if err := c.cfg.Manifests.ReadSignatures(ctx, as, root); err != nil && !upstreams.Refused(err) {
					failed = err
				}
			}
			switch found, err := c.signaturesHave(ctx, as, root, target.Kind, d); {
			case err != nil:
				failed = err
			case found:
				c.decisions.Put(decisionKey{version, who.Cluster, repo, target.Kind, target.Reference}, image.account, time.Now())
				return &image.account, nil
			}
		}
	}
	return nil, failed
}

// signaturesHave reports whether the manifest or blob d belongs to the stored signatures of an image.
func (c *Checker) signaturesHave(ctx context.Context, repo upstreams.Repository, image digest.Digest,
	kind pullapi.Kind, d digest.Digest,
) (bool, error) {
	stored := c.cfg.Manifests.StoredSignatures(repo, image)
	if kind == pullapi.Manifests && slices.Contains(stored.Referrers, d) {
		err := c.cfg.Manifests.CheckReferrer(ctx, repo, image, d)
		return err == nil, err
	}
	if kind != pullapi.Blobs || !slices.Contains(stored.Blobs, d) {
		return false, nil
	}
	err := c.checkSignatureSize(ctx, repo, d)
	return err == nil, err
}

// checkSignatureSize returns an error with status 404 if a blob is too large for a signature. Its manifest may lie, to
// pass a layer of another image off as one.
func (c *Checker) checkSignatureSize(ctx context.Context, repo upstreams.Repository, d digest.Digest) error {
	size, err := c.cfg.Blobs.Stat(ctx, repo, d)
	if err == nil && size > manifests.MaxSignatureBytes {
		return manifests.NotFound(repo, "the signature "+d.String())
	}
	return err
}
