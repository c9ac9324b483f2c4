package publish

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/stream"
)

// Limits on the graph of an image. Without them, anyone who may push referrers to From could make it arbitrarily large.
const (
	// maxGraph is the highest number of manifests, including referrers.
	maxGraph = 1024
	// maxGraphDepth is the highest depth of references between manifests. An index of images with a signed SBOM has a
	// depth of 4.
	maxGraphDepth = 16
	// maxGraphBytes is the highest total size of the manifests, which are held in memory.
	maxGraphBytes = 64 << 20
)

// imageGraph is everything that belongs to an image.
type imageGraph struct {
	root      model.Document
	modelPack model.Document // empty if there is none
	// signatures are manifests that refer to the image only by their tag, which is the key.
	signatures map[string]model.Document
	// manifests has all manifests, each one after those that it refers to.
	manifests []model.Document
	blobs     []ocispec.Descriptor // without duplicates
	// unread is the first reason why signatures or other referrers may be missing, or nil.
	unread error
}

// checkMetadata checks that the graph has the file table and the hash layers of image. Each
// manifest names the file table in an annotation, but only the index makes sure that the blobs are
// copied.
func (g *imageGraph) checkMetadata(image *model.Image) error {
	there := map[digest.Digest]bool{}
	for _, desc := range g.blobs {
		there[desc.Digest] = true
	}
	missing := !there[image.Table.Digest]
	for _, l := range image.Layers {
		missing = missing || !there[l.Hashes]
	}
	if missing {
		return &model.OrdinaryError{MetadataLost: true, Reason: errors.New("its index does not list its metadata")}
	}
	return nil
}

// graphReader reads the manifests of an image.
type graphReader struct {
	from  *registry.Repository
	log   *slog.Logger
	graph imageGraph

	manifests map[digest.Digest]bool // by digest: those in graph, and those that are being read
	blobs     map[digest.Digest]int64
	read      int   // number of manifests
	bytes     int64 // total size of the manifests

	skipsReferrers bool // they are not wanted, or each further list of them would cost all retries
	allSignatures  bool // see CopyConfig
	looksUpAllTags bool // for the signatures of each manifest, and not only for those of the root
}

func newGraphReader(from *registry.Repository, log *slog.Logger) *graphReader {
	g := &graphReader{from: from, log: log, manifests: map[digest.Digest]bool{}, blobs: map[digest.Digest]int64{}}
	g.graph.signatures = map[string]model.Document{}
	return g
}

// readGraph reads the manifests of the image root, and those that refer to them. It adds the ModelPack manifest
// modelPackTag only if that manifest has the same layers, because another version of the image may have been pushed
// since root was resolved. reference is used in errors.
func (g *graphReader) readGraph(
	ctx context.Context, root ocispec.Descriptor, reference, modelPackTag string,
) (*imageGraph, error) {
	if err := g.addRoot(ctx, root); err != nil {
		return nil, fmt.Errorf("image %s of %s: %w", reference, g.from.Name(), err)
	}
	if err := g.addModelPack(ctx, modelPackTag); err != nil {
		return nil, fmt.Errorf("image %s of %s: %w", modelPackTag, g.from.Name(), err)
	}
	if err := g.addSignatures(ctx); err != nil {
		return nil, fmt.Errorf("signatures of %s in %s: %w", reference, g.from.Name(), err)
	}
	return &g.graph, nil
}

// readAttached reads only what refers to an index or manifest, or to the manifests that it lists.
func (g *graphReader) readAttached(ctx context.Context, root model.Document) (*imageGraph, error) {
	subjects, err := successors(ctx, root)
	if err != nil {
		return nil, err
	}
	for _, desc := range append(subjects, root.Desc) {
		if model.IsManifest(desc.MediaType) {
			g.manifests[desc.Digest] = true
			err = cmp.Or(err, g.addReferrers(ctx, desc, 1))
		}
	}
	return &g.graph, cmp.Or(err, g.addSignatures(ctx))
}

// addSignatures adds the signatures that cosign has pushed under tags such as sha256-DIGEST.sig,
// and its attestations and SBOMs (.att, .sbom). Newer versions of cosign use referrers instead
// (cosign, specs/SIGNATURE_SPEC.md).
func (g *graphReader) addSignatures(ctx context.Context) error {
	listed, err := g.from.ListTags(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		g.log.Debug("the registry lists no tags", "error", err)
	}
	// A list can also be cut off or out of date, so the tags of the image itself are always looked up.
	tags, distrustsList := slices.Clone(listed), len(listed) == 0 || g.allSignatures
	for d := range g.manifests {
		if distrustsList || g.looksUpAllTags || d == g.graph.root.Desc.Digest {
			tags = append(tags, sigformat.Tag(d), sigformat.ListTag(d)+".att", sigformat.ListTag(d)+".sbom")
		}
	}
	slices.Sort(tags)
	tags = slices.DeleteFunc(slices.Compact(tags), func(tag string) bool {
		signed, _, ok := strings.Cut(tag, ".")
		return !ok || len(tag) > maxTag || !g.manifests[digest.Digest(strings.Replace(signed, "-", ":", 1))]
	})
	descs, refusals := make([]ocispec.Descriptor, len(tags)), make([]error, len(tags))
	if err := concurrent.Times(ctx, len(tags), parallelManifests, func(ctx context.Context, i int) (err error) {
		if descs[i], err = g.from.Resolve(ctx, tags[i]); registry.MayLackTag(err) {
			refusals[i], err = err, nil
		}
		return err
	}); err != nil {
		return err
	}
	for i, tag := range tags {
		if err := refusals[i]; err != nil {
			mayBeHidden := distrustsList && !errors.Is(err, errdef.ErrNotFound)
			if mayBeHidden || slices.Contains(listed, tag) {
				g.graph.unread = cmp.Or(g.graph.unread, err)
			}
			continue
		}
		signature, err := g.readManifest(ctx, descs[i])
		if err == nil {
			err = g.addManifest(ctx, signature, 1)
		}
		if err != nil {
			return err
		}
		g.graph.signatures[tag] = signature
	}
	return nil
}

func (g *graphReader) addRoot(ctx context.Context, desc ocispec.Descriptor) (err error) {
	if g.graph.root, err = g.readManifest(ctx, desc); err != nil {
		return err
	}
	return g.addManifest(ctx, g.graph.root, 1)
}

// countManifest applies the limits of a graph to one more manifest.
func (g *graphReader) countManifest(size int64) error {
	g.read++
	g.bytes += size
	if g.read > maxGraph || g.bytes > maxGraphBytes {
		return fmt.Errorf("it has more than %d manifests or %d bytes of them, referrers included: "+
			"delete those that nobody needs", maxGraph, maxGraphBytes)
	}
	return nil
}

// readManifest reads a manifest and checks its size and digest.
func (g *graphReader) readManifest(ctx context.Context, desc ocispec.Descriptor) (model.Document, error) {
	if err := g.countManifest(desc.Size); err != nil {
		return model.Document{}, err
	}
	raw, err := g.from.ReadManifest(ctx, desc)
	if err != nil {
		return model.Document{}, err
	}
	// oras-go decodes it without limits.
	if err := stream.UnmarshalJSON(raw, new(struct{}), stream.ValuesInManifest); err != nil {
		return model.Document{}, fmt.Errorf("manifest %s: %w", desc.Digest, err)
	}
	return model.Document{Desc: ocispec.Descriptor{MediaType: desc.MediaType, Digest: desc.Digest, Size: desc.Size}, Raw: raw}, nil
}

// addManifest adds what m refers to, then m, and then the manifests that refer to m.
func (g *graphReader) addManifest(ctx context.Context, m model.Document, depth int) error {
	if g.manifests[m.Desc.Digest] {
		return nil
	}
	if depth > maxGraphDepth {
		return fmt.Errorf("its manifests refer to each other more than %d deep, at %s: delete referrers that nobody needs", maxGraphDepth, m.Desc.Digest)
	}
	g.manifests[m.Desc.Digest] = true
	children, err := successors(ctx, m)
	if err != nil {
		return fmt.Errorf("manifest %s: %w", m.Desc.Digest, err)
	}
	for _, child := range children {
		if err := g.addChild(ctx, child, depth+1); err != nil {
			return err
		}
	}
	g.graph.manifests = append(g.graph.manifests, m)
	return g.addReferrers(ctx, m.Desc, depth+1)
}

func (g *graphReader) addChild(ctx context.Context, desc ocispec.Descriptor, depth int) error {
	if !model.IsManifest(desc.MediaType) {
		return g.addBlob(desc)
	}
	if g.manifests[desc.Digest] {
		return nil
	}
	child, err := g.readManifest(ctx, desc)
	if p := desc.Platform; p != nil && errors.Is(err, errdef.ErrNotFound) {
		return fmt.Errorf("its index lists the platform %s/%s, whose manifest %s was %w: push all platforms again, or copy one of them by its digest",
			p.OS, p.Architecture, desc.Digest, errdef.ErrNotFound)
	}
	if err != nil {
		return err
	}
	return g.addManifest(ctx, child, depth)
}

func (g *graphReader) addBlob(desc ocispec.Descriptor) error {
	if err := desc.Digest.Validate(); err != nil {
		return fmt.Errorf("blob %.100q: %w", desc.Digest, err)
	}
	if desc.Size < 0 {
		return fmt.Errorf("blob %s has %d bytes", desc.Digest, desc.Size)
	}
	if len(desc.URLs) > 0 && model.IsForeignLayer(desc.MediaType) {
		return nil // it is on another server, and its licence forbids copying it
	}
	size, known := g.blobs[desc.Digest]
	switch {
	case known && size != desc.Size:
		return fmt.Errorf("blob %s has %d bytes in one place and %d in another", desc.Digest, size, desc.Size)
	case !known:
		g.blobs[desc.Digest] = desc.Size
		g.graph.blobs = append(g.graph.blobs, desc)
	}
	return nil
}

// addReferrers adds the manifests that refer to desc as their subject.
func (g *graphReader) addReferrers(ctx context.Context, desc ocispec.Descriptor, depth int) error {
	if g.skipsReferrers {
		return nil
	}
	referrers, err := g.from.ListReferrers(ctx, desc, maxGraph)
	if ctx.Err() != nil || registry.IsTooLarge(err) {
		return cmp.Or(ctx.Err(), err)
	}
	g.graph.unread, g.skipsReferrers = cmp.Or(g.graph.unread, err), registry.Unavailable(err)
	for _, r := range referrers {
		if g.manifests[r.Digest] {
			continue
		}
		manifest, ok, err := g.readReferrer(ctx, desc, r, model.MaxManifest)
		if ok {
			err = g.addManifest(ctx, manifest, depth)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readReferrer reads r, which is listed as a referrer of desc. It returns false if r is none, and after an error.
func (g *graphReader) readReferrer(
	ctx context.Context, desc, r ocispec.Descriptor, maxBytes int,
) (model.Document, bool, error) {
	if !model.IsManifest(r.MediaType) {
		g.graph.unread = cmp.Or(g.graph.unread, fmt.Errorf("the referrer %.100q has the unknown type %.100q", r.Digest, r.MediaType))
		return model.Document{}, false, nil
	}
	m, err := g.from.GetReferrer(ctx, r, maxBytes)
	err = cmp.Or(g.countManifest(int64(len(m.Content))), err)
	if errors.Is(err, errdef.ErrNotFound) {
		g.graph.unread = cmp.Or(g.graph.unread, fmt.Errorf("the referrer %s is listed, but does not exist", r.Digest))
		return model.Document{}, false, nil
	}
	if err != nil {
		return model.Document{}, false, err
	}
	manifest := documentOf(m.MediaType, m.Content)
	manifest.Desc.Digest = m.Digest // it need not be a sha256
	subject, err := subjectOf(manifest)
	refers := err == nil && subject.Digest == desc.Digest
	if !refers {
		g.log.Info("a manifest is listed as a referrer but has another subject, and is not copied",
			"digest", r.Digest, "listed", desc.Digest)
	}
	return manifest, refers, nil
}

// addModelPack adds the manifest that tag names, if the image has all of its layers.
func (g *graphReader) addModelPack(ctx context.Context, tag string) error {
	desc, err := g.from.Resolve(ctx, tag)
	if registry.MayLackTag(err) || len(tag) > maxTag {
		return nil
	}
	if err != nil {
		return err
	}
	if desc.MediaType != ocispec.MediaTypeImageManifest {
		return nil
	}
	modelPack, err := g.readManifest(ctx, desc)
	if err != nil {
		return err
	}
	var manifest ocispec.Manifest
	if err := json.Unmarshal(modelPack.Raw, &manifest); err != nil {
		return fmt.Errorf("manifest %s: %w", desc.Digest, err)
	}
	foreign := func(l ocispec.Descriptor) bool { _, known := g.blobs[l.Digest]; return !known }
	if slices.ContainsFunc(manifest.Layers, foreign) {
		g.log.Info("the ModelPack manifest has other layers than the image and is not copied", "tag", tag, "digest", desc.Digest)
		return nil
	}
	g.graph.modelPack = modelPack
	return g.addManifest(ctx, modelPack, 1)
}

// successors returns the descriptors that a manifest or index refers to, except its subject.
func successors(ctx context.Context, m model.Document) ([]ocispec.Descriptor, error) {
	subject, err := subjectOf(m)
	if err != nil {
		return nil, err
	}
	held := content.FetcherFunc(func(context.Context, ocispec.Descriptor) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(m.Raw)), nil
	})
	all, err := content.Successors(ctx, held, m.Desc)
	if err == nil && subject.Digest != "" {
		all = all[1:] // oras-go returns the subject first
	}
	return all, err
}

// subjectOf returns the subject of a manifest. It is empty if there is none.
func subjectOf(m model.Document) (ocispec.Descriptor, error) {
	if strings.HasPrefix(m.Desc.MediaType, "application/vnd.docker.") {
		return ocispec.Descriptor{}, nil
	}
	var refers struct {
		Subject *ocispec.Descriptor `json:"subject"`
	}
	if err := json.Unmarshal(m.Raw, &refers); err != nil || refers.Subject == nil {
		return ocispec.Descriptor{}, err
	}
	return *refers.Subject, refers.Subject.Digest.Validate()
}
