package signature

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
	"github.com/shoal-project/shoal/model"
)

const (
	// parallelReads is the number of signatures of one form that are read at once.
	parallelReads = 4
	// maxWrongAnswers limits the answers that differ from their descriptors. Each can cost 4 MiB.
	maxWrongAnswers = 4
)

// Gather reads the cosign signatures of the image d, and the model.sig of img, which may be nil.
//
// It leaves out what is too large, missing or damaged, so that junk does not hide a good signature. Check names these
// causes. The error is a *Refusal if there is too much to look at, and otherwise the registry's.
func Gather(ctx context.Context, repo *registry.Repository, d digest.Digest, img *model.Image) (Evidence, error) {
	if err := d.Validate(); err != nil {
		return Evidence{}, fmt.Errorf("read the signatures of %q: %w", d, err)
	}
	g := &gatherer{repo: repo, image: d}
	forms := []func(context.Context) error{g.readReferrers, g.readLegacyTag}
	if img != nil {
		forms = append(forms, func(ctx context.Context) error { return g.readModelSig(ctx, img) })
	}
	err := inParallel(ctx, len(forms), forms, func(ctx context.Context, read func(context.Context) error) error {
		return g.tolerate(read(ctx))
	})
	if err != nil {
		return Evidence{}, err
	}
	e := g.found
	if len(e.Bundles)+len(e.Legacy)+len(e.ModelSig) == 0 && !e.Attested {
		_, err := repo.GetManifest(ctx, sigformat.ListTag(d)+".att") // only to name the cause
		e.Attested = err == nil
	}
	slices.SortFunc(e.Bundles, bytes.Compare)
	slices.SortFunc(e.Legacy, func(a, b Legacy) int { return strings.Compare(a.Signature, b.Signature) })
	return e, nil
}

// inParallel calls do for each item, at most limit at once, until a call fails.
func inParallel[T any](ctx context.Context, limit int, items []T, do func(context.Context, T) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for _, item := range items {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return do(ctx, item)
		})
	}
	return group.Wait()
}

// gatherer is one call of Gather.
type gatherer struct {
	repo  *registry.Repository
	image digest.Digest

	mu           sync.Mutex
	found        Evidence
	wrongAnswers int
}

var errJunk = errors.New("malformed signature")

// tolerate notes an error that concerns only one signature. It returns all other errors.
func (g *gatherer) tolerate(err error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case errors.Is(err, errAttestation):
		g.found.Attested = true
	case errors.Is(err, errOversized):
		g.found.Oversized = true
	case errors.Is(err, errJunk), errors.Is(err, errdef.ErrNotFound):
		g.found.Unreadable = true
	case registry.IsWrongContent(err):
		g.found.Unreadable = true
		g.found.Oversized = g.found.Oversized || isTooLarge(err)
		if g.wrongAnswers++; g.wrongAnswers > maxWrongAnswers {
			return refuse("%s has more than %d damaged signatures or referrers: delete them", theImage, maxWrongAnswers)
		}
	default:
		return err
	}
	return nil
}

func isTooLarge(err error) bool {
	_, tooLong := errors.AsType[*stream.TooLongError](err)
	return tooLong || errors.Is(err, jsonlimit.ErrLimit) || errors.Is(err, registry.ErrTooManyReferrers)
}

// readReferrers does not filter the list by artifactType, which may be wrong under the fallback tag.
func (g *gatherer) readReferrers(ctx context.Context) error {
	list, err := g.repo.ListReferrersAfresh(ctx, ocispec.Descriptor{Digest: g.image}, maxSignatures)
	if isTooLarge(err) {
		return errTooMany
	}
	if err != nil {
		return err
	}
	return inParallel(ctx, parallelReads, list, func(ctx context.Context, desc ocispec.Descriptor) error {
		return g.tolerate(g.readReferrer(ctx, desc))
	})
}

func (g *gatherer) readReferrer(ctx context.Context, desc ocispec.Descriptor) error {
	if desc.Size > maxSignature {
		return errOversized
	}
	raw, err := g.repo.ReadManifest(ctx, desc)
	if err != nil {
		return err
	}
	var manifest ocispec.Manifest
	if jsonlimit.Unmarshal(raw, &manifest, maxItems) != nil {
		return errJunk
	}
	if len(manifest.Layers) == 0 {
		return nil
	}
	err = g.readLayer(ctx, manifest.Layers[0])
	if errors.Is(err, errOversized) && sigformat.IsAttestation(manifest.Annotations) {
		return errAttestation
	}
	return err
}

func (g *gatherer) readLegacyTag(ctx context.Context) error {
	tagged, err := g.repo.GetManifest(ctx, sigformat.Tag(g.image))
	if registry.MayLackTag(err) { // if the login is refused, readReferrers fails
		return nil
	}
	if err != nil {
		return err
	}
	var manifest ocispec.Manifest
	switch err := jsonlimit.Unmarshal(tagged.Content, &manifest, maxItems); {
	case isTooLarge(err) || len(manifest.Layers) > maxSignatures:
		return errTooMany
	case err != nil:
		return errJunk
	}
	return inParallel(ctx, parallelReads, manifest.Layers, func(ctx context.Context, layer ocispec.Descriptor) error {
		return g.tolerate(g.readLayer(ctx, layer))
	})
}

// readLayer adds a layer to the evidence if it is a signature in either form.
func (g *gatherer) readLayer(ctx context.Context, layer ocispec.Descriptor) error {
	switch {
	case layer.MediaType == "application/vnd.dsse.envelope.v1+json":
		return errAttestation
	case !sigformat.IsLayer(layer):
		return nil
	case layer.Size > maxSignature:
		return errOversized
	case layer.Size <= 0 || layer.Digest.Validate() != nil:
		return errJunk
	}
	raw, err := g.readRange(ctx, layer, 0, layer.Size, layer.Digest)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if layer.MediaType != legacyMediaType {
		g.found.Bundles = append(g.found.Bundles, raw)
	} else {
		g.found.Legacy = append(g.found.Legacy, newLegacy(raw, layer.Annotations))
	}
	return nil
}

func (g *gatherer) readModelSig(ctx context.Context, img *model.Image) error {
	for _, layer := range img.Layers {
		i := slices.IndexFunc(layer.Files, func(f model.TarFile) bool { return f.Path == modelSigName })
		if i < 0 {
			continue
		}
		file, blob := layer.Files[i], ocispec.Descriptor{Digest: layer.Digest, Size: layer.Size}
		if file.Size > maxModelSig {
			return errOversized
		}
		raw, err := g.readRange(ctx, blob, file.Offset, file.Size, file.SHA256)
		g.mu.Lock()
		g.found.ModelSig = raw
		g.mu.Unlock()
		return err
	}
	return nil
}

// readRange returns n bytes of a blob, which must have the digest want.
func (g *gatherer) readRange(
	ctx context.Context, blob ocispec.Descriptor, off, n int64, want digest.Digest,
) ([]byte, error) {
	body, err := g.repo.OpenRange(ctx, blob, off, n)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	raw := make([]byte, n)
	if _, err := io.ReadFull(body, raw); err != nil {
		return nil, err
	}
	if want.Algorithm().FromBytes(raw) != want {
		return nil, errJunk
	}
	return raw, nil
}
