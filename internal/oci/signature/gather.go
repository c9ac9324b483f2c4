package signature

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// parallelReads is the number of signatures of one form that are read at once.
	parallelReads = 4
	// maxWrongAnswers limits the failed reads of one form. Each can cost 4 MiB, or all retries.
	maxWrongAnswers = 4
)

// Gather reads the cosign signatures of the image d, and the model.sig of img, which may be nil.
//
// It leaves out what is too large, missing or damaged, so that junk does not hide a good signature. Check names these
// causes. The error is a *Refusal if there is too much to look at, and otherwise the registry's. What
// could be read is returned with it.
func Gather(ctx context.Context, repo *registry.Repository, d digest.Digest, img *model.Image) (Evidence, error) {
	if err := d.Validate(); err != nil {
		return Evidence{}, fmt.Errorf("read the signatures of %q: %w", d, err)
	}
	forms := []func(*gatherer, context.Context) error{(*gatherer).readReferrers, (*gatherer).readLegacyTag}
	if img != nil {
		forms = append(forms, (*gatherer).readModelSig)
	}
	all, errs := &gathered{}, make([]error, len(forms))
	var reading sync.WaitGroup
	for i, read := range forms {
		reading.Go(func() {
			g := &gatherer{gathered: all, repo: repo, image: d, files: img, layers: map[digest.Digest]bool{}}
			_ = g.tolerate(read(g, ctx)) // it sets g.failed
			errs[i] = g.failed
		})
	}
	reading.Wait()
	e, err := all.found, cmp.Or(errs...)
	if err == nil && len(e.Bundles)+len(e.Legacy)+len(e.ModelSig) == 0 && !e.Attested {
		_, err := repo.GetManifest(ctx, sigformat.ListTag(d)+".att") // only to name the cause
		e.Attested = err == nil
	}
	slices.SortFunc(e.Bundles, bytes.Compare)
	slices.SortFunc(e.Legacy, func(a, b Legacy) int { return strings.Compare(a.Signature, b.Signature) })
	return e, err
}

// Gather is like the function Gather, but returns no error if what it could read satisfies the rule.
func (r *Rule) Gather(ctx context.Context, repo *registry.Repository, d digest.Digest, img *model.Image) (Evidence, error) {
	e, err := Gather(ctx, repo, d, img)
	if err != nil && r.accepts(d, img, e) {
		return e, nil
	}
	return e, err
}

func (r *Rule) accepts(d digest.Digest, img *model.Image, e Evidence) bool {
	verdict, err := r.Check(d, e)
	return err == nil && (verdict.Files == nil || verdict.Files.CheckTable(img) == nil)
}

// gathered is what one call of Gather has found.
type gathered struct {
	mu    sync.Mutex // also for its gatherers
	found Evidence
}

// gatherer reads one form. It has its own limits, so that a flood in one form hides no other.
type gatherer struct {
	*gathered
	repo  *registry.Repository
	image digest.Digest
	files *model.Image

	layers       map[digest.Digest]bool // hashes of the descriptors that were read
	wrongAnswers int
	failed       error // the first that Evidence has no field for
}

var errJunk = errors.New("malformed signature")

// tolerate notes an error. It returns one if the rest of the form is not worth reading.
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
		g.found.Oversized = g.found.Oversized || registry.IsTooLarge(err)
		g.wrongAnswers++
	case err != nil:
		g.failed = cmp.Or(g.failed, err)
		g.wrongAnswers++
	}
	if g.wrongAnswers <= maxWrongAnswers {
		return nil
	}
	g.failed = cmp.Or(g.failed, errDamaged)
	return g.failed
}

var errDamaged = refuse("%s has more than %d damaged signatures or referrers: delete them", theImage, maxWrongAnswers)

// readReferrers does not filter the list by artifactType, which may be wrong under the fallback tag.
func (g *gatherer) readReferrers(ctx context.Context) error {
	list, err := g.repo.ListReferrersAfresh(ctx, ocispec.Descriptor{Digest: g.image}, maxSignatures)
	if registry.IsTooLarge(err) {
		return errTooMany
	}
	if err != nil {
		return err
	}
	return concurrent.Each(ctx, list, parallelReads, func(ctx context.Context, desc ocispec.Descriptor) error {
		return g.tolerate(g.readReferrer(ctx, desc))
	})
}

func (g *gatherer) readReferrer(ctx context.Context, desc ocispec.Descriptor) error {
	if desc.Size > maxSignature {
		return errOversized
	}
	referrer, err := g.repo.GetReferrer(ctx, desc, maxSignature)
	if err != nil {
		return err
	}
	var manifest ocispec.Manifest
	if stream.UnmarshalJSON(referrer.Content, &manifest, maxItems) != nil {
		return errJunk
	}
	for _, layer := range manifest.Layers { // cosign 2 puts the older signatures first
		err := g.readLayer(ctx, layer)
		if errors.Is(err, errOversized) && sigformat.IsAttestation(manifest.Annotations) {
			err = errAttestation
		}
		if err := g.tolerate(err); err != nil {
			return err
		}
	}
	return nil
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
	switch err := stream.UnmarshalJSON(tagged.Content, &manifest, maxItems); {
	case registry.IsTooLarge(err) || len(manifest.Layers) > maxSignatures:
		return errTooMany
	case err != nil:
		return errJunk
	}
	return concurrent.Each(ctx, manifest.Layers, parallelReads, func(ctx context.Context, layer ocispec.Descriptor) error {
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
	if isNew, err := g.countLayer(layer); !isNew {
		return err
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

// countLayer reports whether a signature has to be read. Several referrers can repeat it.
func (g *gatherer) countLayer(layer ocispec.Descriptor) (isNew bool, err error) {
	key := digest.FromBytes(fmt.Appendf(nil, "%q %s %d %q", layer.MediaType, layer.Digest, layer.Size, layer.Annotations))
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.layers[key]:
		return false, nil
	case len(g.layers) == maxSignatures:
		return false, errTooMany
	}
	g.layers[key] = true
	return true, nil
}

func (g *gatherer) readModelSig(ctx context.Context) error {
	for _, layer := range g.files.Layers {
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
