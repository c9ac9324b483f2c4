package record

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	mediaType = "application/vnd.shoal.record.v1+json"
	// textKey repeats the short form of the record in its manifest, so that one request reads it.
	textKey = "dev.shoal.record"
	// maxWholeBytes limits the layer that has the whole record: two contents with maxFiles each.
	maxWholeBytes = 32 << 20
	// reservationTime limits a request for a reservation, which may wait for a collection.
	reservationTime = 20 * time.Second
)

// Store is what one version has in a repository besides its own tags: its record, and for each of
// its images perhaps a second tag and saved signatures. All are found by name, and need no list.
type Store struct {
	Repo *registry.Repository
	// Namespace is part of all names. Namespaces may share a repository through the hub's role, and
	// must not get each other's images without a login for the source.
	Namespace string
	// Version is the tag of the image.
	Version string
}

func (s Store) tag(what string) string {
	return builtin.RecordTag(s.Namespace + "/" + s.Version + "/" + what)
}

// Read returns the record, or nil if there is no valid one.
func (s Store) Read(ctx context.Context) (*Record, error) {
	m, err := s.readManifest(ctx, s.tag("record"))
	// Some registries deny reading a repository until the first upload has created it.
	if err != nil && !registry.MayLackTag(err) {
		return nil, err
	}
	text := m.Annotations[textKey]
	r, _ := Parse(text) // junk must not keep a model from being packed
	if isShortened := r != nil && len(m.Layers) == 1 && m.Layers[0].Size > int64(len(text)); isShortened {
		return r, s.readContents(ctx, m.Layers[0], r)
	}
	return r, nil
}

// readContents adds what only the layer of a record has. Only an outage is an error.
func (s Store) readContents(ctx context.Context, layer ocispec.Descriptor, r *Record) error {
	if layer.Size > maxWholeBytes || layer.Digest.Validate() != nil {
		return nil
	}
	raw, err := content.FetchAll(ctx, s.Repo, layer)
	if registry.Unavailable(err) {
		return err
	}
	var whole Record
	if stream.UnmarshalJSON(raw, &whole, 5*maxFiles) == nil { // four lists of files, and the rest
		whole.Contents.dropInvalid()
		r.AddContents(whole.Contents)
	}
	return nil
}

// DescribeImage gives r the content of its present image, if it lacks that and the repository has the
// image. Only an outage is an error. An image that is the source has no other checksums than its digest.
func (s Store) DescribeImage(ctx context.Context, r *Record) error {
	d := digest.Digest(r.Image.Digest)
	if _, has := r.Contents[d]; has || d == "" || r.Source.Image != nil {
		return nil
	}
	image, err := model.Resolve(ctx, s.Repo, d.String())
	if registry.Unavailable(err) {
		return err
	}
	if err == nil {
		if c := contentOf(image.Layers); len(c.Hashes) <= maxFiles {
			r.setContent(d, c)
		}
	}
	return nil
}

// Current is Read, but returns nil if the record is about another spec, or if somebody has pushed
// another image under the version's tag.
func (s Store) Current(ctx context.Context, spec *v1alpha1.ModelDistributionSpec) (*Record, error) {
	r, err := s.Read(ctx)
	if !r.Describes(spec) {
		return nil, err
	}
	tagged, err := s.Repo.Resolve(ctx, s.Version)
	if errors.Is(err, errdef.ErrNotFound) || tagged.Digest.String() == r.Image.Digest {
		return r, nil
	}
	return nil, err
}

// Write replaces the record.
func (s Store) Write(ctx context.Context, r *Record) error {
	tag, text := s.tag("record"), r.String()
	return s.reserved(ctx, tag, func() error {
		layer, err := oras.PushBytes(ctx, s.Repo, mediaType, r.marshal())
		if err != nil {
			return err
		}
		return s.writeManifest(ctx, tag, map[string]string{textKey: text}, layer)
	})
}

// Remove deletes the record, if there is one.
func (s Store) Remove(ctx context.Context) error {
	return fleetregistry.RemoveTag(ctx, s.Repo, s.tag("record"))
}

// Keep gives the image d a second tag, so that it stays when the version's tag moves. It does
// nothing if the image is lost, or if d is "".
func (s Store) Keep(ctx context.Context, d string) error {
	if d == "" {
		return nil
	}
	desc, err := s.Repo.Resolve(ctx, d)
	if err != nil {
		return ignoreNotFound(err)
	}
	return s.Repo.Tag(ctx, desc, s.tag("image/"+d))
}

// TagsOf returns the tags that may keep the image d. isPresent means that it is the version's own.
func (s Store) TagsOf(d string, isPresent bool) []string {
	if isPresent {
		return []string{s.tag("image/" + d), s.Version, s.Version + model.ModelPackSuffix}
	}
	return []string{s.tag("image/" + d)}
}

// HasLost reports whether the repository knows the image d neither by a tag nor by its digest.
func (s Store) HasLost(ctx context.Context, d string) (bool, error) {
	if has, err := s.Has(ctx, d); has || err != nil {
		return false, err
	}
	if d == "" {
		return true, nil
	}
	_, err := s.Repo.Resolve(ctx, d)
	return errors.Is(err, errdef.ErrNotFound), ignoreNotFound(err)
}

// Release undoes Keep.
func (s Store) Release(ctx context.Context, d string) error {
	return fleetregistry.RemoveTag(ctx, s.Repo, s.tag("image/"+d))
}

// Has reports whether the version's tag or that of Keep names the image d.
func (s Store) Has(ctx context.Context, d string) (bool, error) {
	if tagged, err := s.names(ctx, s.Version, d); tagged || err != nil {
		return tagged, err
	}
	return s.names(ctx, s.tag("image/"+d), d)
}

// Forget undoes Keep and SaveSignatures.
func (s Store) Forget(ctx context.Context, d string) error {
	if err := s.Release(ctx, d); err != nil {
		return err
	}
	return fleetregistry.RemoveTag(ctx, s.Repo, s.tag("signatures/"+d))
}

func (s Store) names(ctx context.Context, tag, d string) (bool, error) {
	desc, err := s.Repo.Resolve(ctx, tag)
	return err == nil && desc.Digest == digest.Digest(d), ignoreNotFound(err)
}

// readManifest returns an empty manifest if the tag names something else.
func (s Store) readManifest(ctx context.Context, tag string) (ocispec.Manifest, error) {
	found, err := s.Repo.GetManifest(ctx, tag)
	if err != nil {
		return ocispec.Manifest{}, err
	}
	return parseManifest(found.Content), nil
}

func parseManifest(raw []byte) (m ocispec.Manifest) {
	if stream.UnmarshalJSON(raw, &m, stream.ValuesInManifest) != nil {
		return ocispec.Manifest{}
	}
	return m
}

// writeManifest uses the config of a container image, as cosign 2 does: some registries take no other.
func (s Store) writeManifest(
	ctx context.Context, tag string, annotations map[string]string, layers ...ocispec.Descriptor,
) error {
	image := ocispec.Image{RootFS: ocispec.RootFS{Type: "layers"}}
	for _, l := range layers {
		image.RootFS.DiffIDs = append(image.RootFS.DiffIDs, l.Digest)
	}
	raw, err := json.Marshal(image)
	if err != nil {
		return err
	}
	config, err := oras.PushBytes(ctx, s.Repo, ocispec.MediaTypeImageConfig, raw)
	if err != nil {
		return err
	}
	raw, err = json.Marshal(ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: config, Layers: layers, Annotations: annotations,
	})
	if err != nil {
		return err
	}
	desc := content.NewDescriptorFromBytes(ocispec.MediaTypeImageManifest, raw)
	return s.Repo.PushReference(ctx, desc, bytes.NewReader(raw), tag)
}

// reserved keeps the built-in registry from collecting what write sends before a tag leads to it.
func (s Store) reserved(ctx context.Context, name string, write func() error) error {
	if !s.Repo.Reserves() {
		return write()
	}
	// Neither request is canceled. Otherwise the registry could handle them in the wrong order.
	send := func(request func(context.Context, string) error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reservationTime)
		defer cancel()
		return request(ctx, name)
	}
	defer func() { _ = send(s.Repo.EndReservation) }() // otherwise it expires within minutes
	if err := send(func(ctx context.Context, name string) error { return s.Repo.Reserve(ctx, name, 0) }); err != nil {
		return err
	}
	return write()
}

func ignoreNotFound(err error) error {
	if errors.Is(err, errdef.ErrNotFound) {
		return nil
	}
	return err
}
