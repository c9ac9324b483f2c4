package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// TagError means that a tag names other content, and was not to be moved.
type TagError struct {
	// Reference is host/repository:tag, and Digest the image that it names.
	Reference string
	Digest    digest.Digest
}

// Error implements error.
func (e *TagError) Error() string {
	return fmt.Sprintf("%s exists already with other content (%s)", e.Reference, e.Digest)
}

// DigestError means that the files do not give the image that was expected. No tag was written.
type DigestError struct{ Want, Got digest.Digest }

// Error implements error.
func (e *DigestError) Error() string {
	return fmt.Sprintf("the source now gives the image %s instead of %s", e.Got, e.Want)
}

// HasOtherContent reports whether err is a *TagError or a *DigestError.
func HasOtherContent(err error) bool {
	_, tagTaken := errors.AsType[*TagError](err)
	_, otherImage := errors.AsType[*DigestError](err)
	return tagTaken || otherImage
}

// CheckTag returns a *TagError if tag names anything but the image d or a model with these files.
// Either may be missing. Of files without a sha256, it compares only paths and sizes. same is the
// model that the tag names, if it is another image than d.
func CheckTag(ctx context.Context, in Registry, tag string, d digest.Digest, files []model.File) (same *model.Image, err error) {
	desc, err := in.Resolve(ctx, tag)
	switch {
	case errors.Is(err, errdef.ErrNotFound), err == nil && desc.Digest == d:
		return nil, nil
	case err != nil:
		return nil, err
	}
	image, err := model.Resolve(ctx, in, desc.Digest.String())
	if ctx.Err() != nil || registry.Unavailable(err) {
		return nil, cmp.Or(ctx.Err(), err)
	}
	if err != nil || !sameFiles(files, FilesOf(image.Layers)) {
		return nil, &TagError{in.Name() + ":" + tag, desc.Digest}
	}
	return image, nil
}

// FilesOf returns the files of an image, each with its sha256 as the checksum.
func FilesOf(layers []model.Layer) (files []model.File) {
	for _, l := range layers {
		for _, f := range l.Files {
			files = append(files, model.File{Path: f.Path, Size: f.Size, Checksum: f.SHA256.String()})
		}
	}
	return files
}

// sameFiles ignores modes and layers, because they depend on the packing rules.
func sameFiles(files, inImage []model.File) bool {
	byPath := func(a, b model.File) int { return cmp.Compare(a.Path, b.Path) }
	slices.SortFunc(inImage, byPath)
	return len(files) == len(inImage) && !slices.ContainsFunc(files, func(f model.File) bool {
		i, found := slices.BinarySearchFunc(inImage, f, byPath)
		return !found || f.Size != inImage[i].Size || strings.HasPrefix(f.Checksum, "sha256:") && f.Checksum != inImage[i].Checksum
	})
}

// rulesOfKept returns the rules of an image that has the same files as the layers packed by rules.
func rulesOfKept(kept, packed []model.Layer, rules model.Rules) model.Rules {
	hasProgram := func(l model.Layer) bool {
		return slices.ContainsFunc(l.Files, func(f model.TarFile) bool { return f.Executable })
	}
	if slices.ContainsFunc(kept, hasProgram) || slices.EqualFunc(kept, packed, func(a, b model.Layer) bool { return a.Digest == b.Digest }) {
		return rules
	}
	return model.Rules1
}

// describeImage makes the documents of the packed layers. The file table notes the checksums of the
// source that each layer was first packed from. To find the expected digest, it also tries those of
// this source, and none, as from a folder.
func (p *packer) describeImage(cfg PackConfig) (*model.Documents, error) {
	if docs := p.describeEarlierImage(cfg); docs != nil {
		return docs, nil
	}
	asFound := p.layers
	tries := []func() []model.Layer{
		func() []model.Layer { return asFound },
		func() []model.Layer { return withChecksums(asFound, p.groups) },
		func() []model.Layer { return withChecksums(asFound, make([][]model.File, len(asFound))) },
	}
	if cfg.Repeatable && cfg.Expect == "" {
		tries = tries[1:]
	}
	wrong := &DigestError{Want: cfg.Expect}
	for _, try := range tries {
		p.layers = try()
		docs, err := model.DescribeImage(p.layers)
		if err != nil || cfg.Expect == "" || cfg.Expect == docs.Index.Desc.Digest {
			return docs, err
		}
		wrong.Got = cmp.Or(wrong.Got, docs.Index.Desc.Digest)
	}
	return nil, wrong
}

// describeEarlierImage returns the documents of an image in cfg.EarlierChecksums that has the packed layers, or nil.
func (p *packer) describeEarlierImage(cfg PackConfig) *model.Documents {
	for _, image := range slices.Sorted(maps.Keys(cfg.EarlierChecksums)) {
		if cfg.Expect != "" && cfg.Expect != image {
			continue
		}
		layers := withChecksums(p.layers, make([][]model.File, len(p.layers)))
		var files []*model.TarFile
		for _, l := range layers {
			for k := range l.Files {
				files = append(files, &l.Files[k])
			}
		}
		checksums := cfg.EarlierChecksums[image]
		if len(checksums) != len(files) {
			continue
		}
		slices.SortFunc(files, func(a, b *model.TarFile) int { return cmp.Compare(a.Path, b.Path) })
		for i, f := range files {
			f.SourceChecksum = checksums[i]
		}
		if docs, err := model.DescribeImage(layers); err == nil && docs.Index.Desc.Digest == image {
			p.layers = layers
			return docs
		}
	}
	return nil
}

// withChecksums returns a copy of layers with the source's checksums in groups.
func withChecksums(layers []model.Layer, groups [][]model.File) []model.Layer {
	layers = slices.Clone(layers)
	for i := range layers {
		layers[i].Files = slices.Clone(layers[i].Files)
		setSourceChecksums(layers[i], groups[i])
	}
	return layers
}
