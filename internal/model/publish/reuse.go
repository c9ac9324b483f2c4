package publish

import (
	"cmp"
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"strings"
	"unicode"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// repositoryLayers are the layers of the images in a repository.
type repositoryLayers struct {
	target      oras.ReadOnlyTarget
	byFirstPath map[string][]model.Layer // by the path of the first file
	spareFiles  int                      // see maxSpareFiles
}

// maxSpareFiles limits the files of the second and later candidates for layers of several files. They
// take 200 bytes of memory each. Beyond the limit, such a layer may be sent again.
const maxSpareFiles = 100_000

// largeTable is the size of a file table of about 25,000 files, in bytes.
const largeTable = 4 << 20

// maxImages is the number of images whose layers are compared.
const maxImages = 16

// TagLister is a repository that can list its tags. *registry.Repository implements it.
type TagLister interface {
	oras.ReadOnlyTarget
	// ListTags returns the tags of the repository. If the repository does not exist, it returns
	// none.
	ListTags(ctx context.Context) ([]string, error)
}

// readRepositoryLayers reads the layers of the images with the given tag and the newest other tags.
// It ignores images that do not exist or that Shoal did not pack. If the registry fails, it returns the error and the
// layers that it has found so far. groups are the files of the planned layers: only layers that may be one of them are
// kept, because 16 file tables of 100,000 files would take 300 MiB.
func readRepositoryLayers(ctx context.Context, target TagLister, tag string, groups [][]model.File) (*repositoryLayers, error) {
	e := &repositoryLayers{target: target, byFirstPath: map[string][]model.Layer{}}
	planned := make(map[string][]model.File, len(groups))
	for _, files := range groups {
		planned[files[0].Path] = files
	}
	tags, err := target.ListTags(ctx)
	seen := map[digest.Digest]bool{}
	for _, name := range newestTags(tags, tag) {
		image, resolveErr := model.Resolve(ctx, target, name)
		if ctx.Err() != nil {
			return e, ctx.Err()
		}
		told, ok := errors.AsType[*registry.Error](resolveErr)
		if ok && !errors.Is(resolveErr, errdef.ErrNotFound) && !told.BrokeOff() { // a push may repair a damaged image
			return e, told
		}
		if resolveErr != nil || seen[image.Manifest.Digest] {
			continue
		}
		seen[image.Manifest.Digest] = true
		for _, l := range image.Layers {
			e.addLayer(l, planned[l.Files[0].Path])
		}
		if image.Table.Size > largeTable {
			debug.FreeOSMemory() // otherwise the heap grows to twice what parsing has needed
		}
	}
	return e, err
}

// addLayer keeps l if it may have these files.
func (e *repositoryLayers) addLayer(l model.Layer, files []model.File) {
	first := l.Files[0].Path
	known := e.byFirstPath[first]
	isCopy := func(old model.Layer) bool {
		return old.Digest == l.Digest && old.Hashes == l.Hashes && slices.Equal(old.Files, l.Files)
	}
	if !slices.EqualFunc(files, l.Files, maybeSameContent) || slices.ContainsFunc(known, isCopy) {
		return
	}
	if len(known) > 0 && len(files) > 1 {
		if e.spareFiles += len(files); e.spareFiles > maxSpareFiles {
			return
		}
	}
	for k, f := range files { // equal strings share their memory
		l.Files[k].Path = f.Path
		if sum := digest.Digest(f.Checksum); l.Files[k].SHA256 == sum {
			l.Files[k].SHA256 = sum
		}
	}
	e.byFirstPath[first] = append(known, l)
}

// newestTags returns tag, and the other tags in the order of their versions, the newest first.
func newestTags(tags []string, tag string) []string {
	others := slices.DeleteFunc(slices.Clone(tags), func(t string) bool {
		// ModelPack manifests, and the tags by which registries without the referrers API list
		// referrers (distribution-spec, "Referrers Tag Schema").
		return t == tag || strings.HasSuffix(t, model.ModelPackSuffix) || strings.HasPrefix(t, "sha256-")
	})
	slices.SortFunc(others, func(a, b string) int { return compareVersions(b, a) })
	return append([]string{tag}, others[:min(len(others), maxImages-1)]...)
}

// compareVersions compares numbers in tags by their value: v9 comes before v10.
func compareVersions(a, b string) int {
	digits := func(s string) (number, rest string) {
		end := strings.IndexFunc(s, func(r rune) bool { return !unicode.IsDigit(r) })
		if end < 0 {
			end = len(s)
		}
		return strings.TrimLeft(s[:end], "0"), s[end:]
	}
	for a != "" && b != "" {
		if !unicode.IsDigit(rune(a[0])) || !unicode.IsDigit(rune(b[0])) {
			if a[0] != b[0] {
				return cmp.Compare(a[0], b[0])
			}
			a, b = a[1:], b[1:]
			continue
		}
		var x, y string
		x, a = digits(a)
		y, b = digits(b)
		if c := cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y)); c != 0 {
			return c
		}
	}
	return cmp.Compare(len(a), len(b))
}

// findSame returns a layer that has exactly these files, as their checksums show. It returns only a
// layer whose blobs are still in the repository.
func (e *repositoryLayers) findSame(ctx context.Context, files []model.File) (model.Layer, bool, error) {
	for _, old := range e.byFirstPath[files[0].Path] {
		if !slices.EqualFunc(files, old.Files, sameContent) {
			continue
		}
		if ok, err := hasLayer(ctx, e.target, old); err != nil || ok {
			return old, ok, err
		}
	}
	return model.Layer{}, false, nil
}

// findSimilar returns the layers that may have these files: paths and sizes are equal, and no
// checksum differs.
func (e *repositoryLayers) findSimilar(files []model.File) []model.Layer {
	var found []model.Layer
	for _, old := range e.byFirstPath[files[0].Path] {
		known := func(l model.Layer) bool { return l.Digest == old.Digest }
		if slices.EqualFunc(files, old.Files, maybeSameContent) && !slices.ContainsFunc(found, known) {
			found = append(found, old)
		}
	}
	return found
}

// maybeSameContent reports whether a file of the source may be the same as a file in an image.
func maybeSameContent(f model.File, m model.TarFile) bool {
	if f.Path != m.Path || f.Size != m.Size || f.Executable != m.Executable {
		return false
	}
	scheme, _, _ := strings.Cut(f.Checksum, ":")
	theirs, _, _ := strings.Cut(m.SourceChecksum, ":")
	return f.Checksum == "" || f.CheckOnly || scheme != "sha256" && scheme != theirs || sameContent(f, m)
}

// findByPieces reads the files of layer i and compares them piece by piece with similar layers. It
// returns the one that is equal. A different layer nearly always differs in the first piece, so
// little is read in vain.
func (p *packer) findByPieces(ctx context.Context, i int, similar []model.Layer) (model.Layer, bool, error) {
	type candidate struct {
		layer  model.Layer
		hashes model.HashLayer
	}
	var left []candidate
	for _, l := range similar {
		hashes, err := model.FetchHashLayer(ctx, p.target, l)
		if err != nil {
			if ctx.Err() != nil {
				return model.Layer{}, false, ctx.Err()
			}
			continue // this layer may be sent again
		}
		left = append(left, candidate{l, hashes})
	}
	stream := p.streamLayer(p.source, i, p.caller)
	defer stream.close()
	buf := make([]byte, model.HashLayerPiece)
	for len(left) > 0 && stream.at < stream.layer.Size {
		if _, err := stream.fillBuffer(ctx, buf); err != nil {
			return model.Layer{}, false, err
		}
		if hashes, _, ok := stream.pieces.State(); ok {
			last := len(hashes) - 1
			left = slices.DeleteFunc(left, func(c candidate) bool { return c.hashes[last] != hashes[last] })
		}
		if stream.at%progressEvery == 0 && stream.at < stream.layer.Size {
			p.reportProgress(i, stream.at, false)
		}
	}
	if len(left) == 0 {
		return model.Layer{}, false, nil
	}
	layer, _ := stream.describeLayer()
	for _, c := range left {
		if c.layer.Digest == layer.Digest {
			p.keepChecksums(layer)
			ok, err := hasLayer(ctx, p.target, c.layer)
			return c.layer, ok, err
		}
	}
	return model.Layer{}, false, nil
}

// hasLayer reports whether target can send a layer and its hash layer.
func hasLayer(ctx context.Context, target oras.ReadOnlyTarget, l model.Layer) (bool, error) {
	for _, desc := range blobsOf(l) {
		if state, err := findContent(ctx, target, desc); state != contentIntact {
			return false, err
		}
	}
	return true, nil
}
