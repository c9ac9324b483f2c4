package publish

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
)

// pushDocuments pushes the manifests of an image and everything that they refer to except the layers.
// Each document is pushed after those that it refers to, and the tag is written last. So the image
// becomes visible only when it is complete. modelPack is empty if the registry refuses it.
func (d *destination) pushDocuments(ctx context.Context, docs *model.Documents, layers []model.Layer, tag string) (modelPack ocispec.Descriptor, err error) {
	if n := docs.Table.Desc.Size; n > model.MaxTable {
		return modelPack, fmt.Errorf("the model has too many files: its file table would have %d bytes, the limit is %d", n, model.MaxTable)
	}
	for _, manifest := range append(slices.Clone(docs.Manifests), docs.Index, docs.ModelPack) {
		if n := manifest.Desc.Size; n > model.MaxManifest {
			return modelPack, fmt.Errorf("a manifest would have %d bytes, registries take %d", n, model.MaxManifest)
		}
	}
	tagged, isKept, err := d.keptModelPack(ctx, docs.ModelPack, d.lookUpTag(ctx, tag+model.ModelPackSuffix))
	if isKept {
		docs.ModelPack, docs.Configs = tagged, docs.Configs[:len(docs.Configs)-1]
	} else if err == nil {
		err = d.addMetadata(ctx, docs, layers)
	}
	if err != nil {
		return modelPack, err
	}
	for _, doc := range slices.Concat([]model.Document{docs.Table}, docs.Configs, docs.Manifests, []model.Document{docs.Index}) {
		if err := d.pushDocument(ctx, doc); err != nil {
			return modelPack, err
		}
	}
	var accepted model.Document
	if err = d.pushDocument(ctx, docs.ModelPack); err == nil {
		accepted = docs.ModelPack
	} else if !d.doWithoutModelPack(err, tag) {
		return modelPack, err
	}
	return d.writeTags(ctx, docs.Index, accepted, d.lookUpTags(ctx, tag, accepted.Raw != nil))
}

// pushDocument pushes a document unless the registry has it.
func (d *destination) pushDocument(ctx context.Context, doc model.Document) error {
	there, err := d.Exists(ctx, doc.Desc)
	switch {
	case err != nil || there:
		return err
	case model.IsManifest(doc.Desc.MediaType) || doc.Desc.Size <= upload.Block:
		err = d.Push(ctx, doc.Desc, bytes.NewReader(doc.Raw))
	default: // a file table can be too large for one request
		_, err = d.uploader.Send(ctx, upload.Bytes(doc.Raw, doc.Desc.Digest))
	}
	if err == nil {
		d.written.Add(doc.Desc.Size)
	}
	return err
}

// doWithoutModelPack reports whether err is a refusal of the ModelPack manifest, and then warns. Some
// registries take only the manifests of container images, and nodes need no others.
func (d *destination) doWithoutModelPack(err error, tag string) bool {
	if class := registry.Classify(err); class != registry.Rejected && class != registry.Denied {
		return false
	}
	d.warn(fmt.Sprintf("the tag %s is not written; only tools for the ModelPack format need it: %v", tag+model.ModelPackSuffix, err))
	return true
}

// writeTags tags the image and its ModelPack manifest, which may be empty. It returns the ModelPack
// manifest if that has got its tag.
//
// A new tag of the image is written last. One that exists is moved first: if it is immutable, the other
// tag must not name other files.
func (d *destination) writeTags(ctx context.Context, image, modelPack model.Document, before imageTags) (ocispec.Descriptor, error) {
	first, second := before.image, before.modelPack
	if first.err == nil {
		if err := d.setTag(ctx, image, first); err != nil {
			return modelPack.Desc, err
		}
		first.names = image.Desc.Digest
	}
	if modelPack.Raw != nil && second.names != modelPack.Desc.Digest {
		if tagged, isKept, err := d.keptModelPack(ctx, modelPack, second); err != nil {
			return modelPack.Desc, err
		} else if isKept {
			modelPack = tagged
		}
		if err := d.setTag(ctx, modelPack, second); d.doWithoutModelPack(err, first.tag) {
			modelPack = model.Document{}
		} else if err != nil {
			return modelPack.Desc, err
		}
	}
	return modelPack.Desc, d.setTag(ctx, image, first)
}

// tagState is what the registry has said about a tag.
type tagState struct {
	tag       string
	names     digest.Digest
	mediaType string
	size      int64
	err       error
}

// imageTags are the two tags of a model image.
type imageTags struct{ image, modelPack tagState }

func (d *destination) lookUpTags(ctx context.Context, tag string, hasModelPack bool) (tags imageTags) {
	var asking sync.WaitGroup
	if hasModelPack {
		asking.Go(func() { tags.modelPack = d.lookUpTag(ctx, tag+model.ModelPackSuffix) })
	}
	tags.image = d.lookUpTag(ctx, tag)
	asking.Wait()
	return tags
}

func (d *destination) lookUpTag(ctx context.Context, tag string) tagState {
	desc, err := d.Resolve(ctx, tag)
	return tagState{tag, desc.Digest, desc.MediaType, desc.Size, err}
}

// setTag tags a manifest. It does not write a tag that is right already, because registries with
// immutable tags refuse even that. It does write a tag that this login may not read: callers that
// must keep the tag's content check that first (CheckTag, tagSignature).
func (d *destination) setTag(ctx context.Context, doc model.Document, before tagState) error {
	tag, manifest, err := before.tag, doc.Desc, before.err
	lookUpFailed := err != nil && !registry.IsRefusal(registry.StatusOf(err))
	if isRight := before.names == manifest.Digest; isRight || lookUpFailed {
		return err
	}
	if repo, ok := d.Registry.(*registry.Repository); ok { // Tag would first read the manifest back
		err = repo.PushReference(ctx, manifest, bytes.NewReader(doc.Raw), tag)
	} else {
		err = d.Tag(ctx, manifest, tag)
	}
	if class := registry.Classify(err); class != registry.Rejected && class != registry.Denied {
		return err
	}
	switch now, _ := d.Resolve(ctx, tag); now.Digest {
	case manifest.Digest: // the answer to the first try was lost
		return nil
	case "":
		return err
	default:
		return fmt.Errorf("the tag %s names %s, and seems to be immutable; use another tag: %w", tag, now.Digest, err)
	}
}

// maxTag is the length limit of tags (distribution-spec, "Pulling manifests").
const maxTag = 128

// checkModelTag returns an error if a model image cannot have this tag.
func checkModelTag(tag string) error {
	if isDigest(tag) {
		return fmt.Errorf("%s is a digest, which follows from the files: give the image a tag", tag)
	}
	if most := maxTag - len(model.ModelPackSuffix); len(tag) > most {
		return fmt.Errorf("the tag has %d characters: use at most %d, because a second tag adds %q to it", len(tag), most, model.ModelPackSuffix)
	}
	return nil
}
