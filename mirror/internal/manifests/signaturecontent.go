package manifests

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// These limits bound what the signatures of an image can pin on the disk. Those of nodes are lower.
const (
	maxSignatures     = 128 // in each form
	MaxSignatureBytes = 128 << 10
	// maxOversized is how many referrers may be listed as small, and be too large. Each can cost 4 MiB. Nodes
	// tolerate as many.
	maxOversized = 4
)

// Signatures are the digests of what the lists of an image lead to.
type Signatures struct {
	// Referrers are only listed. See CheckReferrer.
	Referrers []digest.Digest
	// Blobs are the layers that have the media type of a signature.
	Blobs []digest.Digest
}

// addLayers adds the signatures of a manifest, until there are limit blobs.
func (s *Signatures) addLayers(c Content, limit int) {
	for _, l := range c.Layers {
		isSignature := sigformat.IsLayer(l) && digests.IsSHA256(l.Digest) && l.Size <= MaxSignatureBytes
		if isSignature && len(s.Blobs) < limit && !slices.Contains(s.Blobs, l.Digest) {
			s.Blobs = append(s.Blobs, l.Digest)
		}
	}
}

// StoredSignatures returns the signatures of an image, as far as the mirror has read them. It asks no registry.
func (c *Cache) StoredSignatures(repo upstreams.Repository, image digest.Digest) (s Signatures) {
	s.addLayers(contentOrNone(c.storedList(repo, sigformat.Tag(image))), maxSignatures)
	listed := contentOrNone(c.storedList(repo, referrersName(image))).Manifests
	oversized := 0
	for _, desc := range listed[:min(len(listed), maxSignatures)] {
		if !digests.IsSHA256(desc.Digest) || desc.Size > MaxSignatureBytes {
			continue
		}
		s.Referrers = append(s.Referrers, desc.Digest)
		m, err := c.store.readManifest(desc.Digest)
		if len(m.Content) > MaxSignatureBytes {
			if oversized++; oversized > maxOversized {
				break
			}
		} else if referrer := contentOrNone(m, err); referrer.Subject.Digest == image {
			s.addLayers(referrer, 2*maxSignatures)
		}
	}
	return s
}

// contentOrNone returns no content for a manifest that is missing or malformed.
func contentOrNone(m Manifest, err error) Content {
	if err == nil {
		if content, err := Parse(m); err == nil {
			return content
		}
	}
	return Content{}
}

// ReadSignatures brings StoredSignatures up to date. The errors are those of Manifest.
func (c *Cache) ReadSignatures(ctx context.Context, repo upstreams.Repository, image digest.Digest) error {
	var failed error // one form that cannot be read must not hide the other
	note := func(_ Manifest, err error) {
		if !upstreams.HasStatus(err, http.StatusNotFound) {
			failed = cmp.Or(failed, err)
		}
	}
	note(c.signatureTag(ctx, repo, sigformat.Tag(image)))
	if _, err := c.referrersList(ctx, repo, image); err != nil {
		return err
	}
	oversized := 0
	for _, d := range c.StoredSignatures(repo, image).Referrers {
		m, err := c.ListedManifest(ctx, repo, d)
		if isOutage(err) {
			return err
		}
		note(m, err)
		if len(m.Content) > MaxSignatureBytes {
			if oversized++; oversized > maxOversized {
				break
			}
		}
	}
	return failed
}

// CheckReferrer returns an error with status 404 unless the manifest d has the subject image. A list under a tag can
// name any other image of the repository.
func (c *Cache) CheckReferrer(ctx context.Context, repo upstreams.Repository, image, d digest.Digest) error {
	m, err := c.ListedManifest(ctx, repo, d)
	if err == nil && contentOrNone(m, nil).Subject.Digest != image {
		return NotFound(repo, "the referrer "+d.String())
	}
	return err
}
