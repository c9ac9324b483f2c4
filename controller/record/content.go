package record

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// A revision changes although no byte does: a second upload gives new ETags, and a squashed history new
// commits. An image's digest has the ETags in it, too. So a record also describes the files themselves.

const (
	// hashDigits is how much of a file's sha256 is kept. It only spares a packing that would fail:
	// the image's digest has the last word.
	hashDigits = 16
	// maxFiles limits the files of a Content. An image with more is recorded without one.
	maxFiles = 100_000
	// parallelReads is how many files Compare reads at once.
	parallelReads = 4
)

// ErrOtherFiles means that a source does not have the files of an image.
var ErrOtherFiles = errors.New("it has other files")

// Content describes the files of an image. Its lists are in the order of the paths.
type Content struct {
	// Names is the digest of all paths and sizes.
	Names digest.Digest `json:"names"`
	// Hashes are the first digits of each file's sha256.
	Hashes []string `json:"hashes"`
	// Checksums are those of the source, as the image has them: see model.TarFile.SourceChecksum.
	Checksums []string `json:"checksums"`
}

// Contents has the content of images by their digests.
type Contents map[digest.Digest]Content

// contentOf describes the files in the layers of an image.
func contentOf(layers []model.Layer) (c Content) {
	var files []model.TarFile
	for _, l := range layers {
		files = append(files, l.Files...)
	}
	slices.SortFunc(files, func(a, b model.TarFile) int { return cmp.Compare(a.Path, b.Path) })
	for _, f := range files {
		c.Hashes, c.Checksums = append(c.Hashes, shorten(f.SHA256)), append(c.Checksums, f.SourceChecksum)
	}
	c.Names = namesOf(sortedByPath(publish.FilesOf(layers)))
	return c
}

func shorten(sum digest.Digest) string {
	_, digits, _ := strings.Cut(sum.String(), ":")
	return strings.ToLower(digits[:min(len(digits), hashDigits)])
}

func sortedByPath(files []model.File) []model.File {
	return slices.SortedFunc(slices.Values(files), func(a, b model.File) int { return cmp.Compare(a.Path, b.Path) })
}

func namesOf(sorted []model.File) digest.Digest {
	names := digest.SHA256.Digester()
	for _, f := range sorted {
		fmt.Fprintf(names.Hash(), "%d %s\x00", f.Size, f.Path)
	}
	return names.Digest()
}

// dropInvalid removes what no hub writes. The record is then like one of release 0.5.0.
func (all Contents) dropInvalid() {
	maps.DeleteFunc(all, func(image digest.Digest, c Content) bool {
		return !digests.IsSHA256(image) || len(c.Hashes) != len(c.Checksums)
	})
}

// Checksums returns a publish.PackConfig.EarlierChecksums.
func (all Contents) Checksums() map[digest.Digest][]string {
	byImage := map[digest.Digest][]string{}
	for image, c := range all {
		byImage[image] = c.Checksums
	}
	return byImage
}

// listedFile is a file of a source, and the hash that it has to have.
type listedFile struct {
	model.File
	hash string
}

// CompareListing returns an error that wraps ErrOtherFiles if the list of a source shows that.
func (c Content) CompareListing(files []model.File) error {
	_, err := c.doubtful(files)
	return err
}

// doubtful returns the files about which only their bytes can tell.
func (c Content) doubtful(files []model.File) (left []listedFile, _ error) {
	files = sortedByPath(files)
	if len(files) != len(c.Hashes) || namesOf(files) != c.Names {
		return nil, fmt.Errorf("%w: their names or sizes differ", ErrOtherFiles)
	}
	for i, f := range files {
		kind, _, _ := strings.Cut(f.Checksum, ":")
		kindBefore, _, _ := strings.Cut(c.Checksums[i], ":")
		switch {
		case f.Checksum == "" || f.CheckOnly:
			left = append(left, listedFile{f, c.Hashes[i]})
		case f.Checksum == c.Checksums[i]:
		case kind == "sha256" && shorten(digest.Digest(f.Checksum)) == c.Hashes[i]:
		case kind == "sha256", kind == kindBefore && followsFromBytes(kind):
			return nil, otherFile(f)
		default:
			left = append(left, listedFile{f, c.Hashes[i]})
		}
	}
	return left, nil
}

// followsFromBytes reports whether equal files have equal checksums of this kind, unlike ETags.
func followsFromBytes(kind string) bool {
	return strings.HasPrefix(kind, "crc") || slices.Contains([]string{"md5", "sha1", "git-blob", "xet"}, kind)
}

func otherFile(f model.File) error { return fmt.Errorf("%w: %.200q differs", ErrOtherFiles, f.Path) }

// Compare returns nil if the listed files of a source are those of c, and an error that wraps
// ErrOtherFiles if they are not. It reads only the files whose checksums do not tell. The smallest come
// first, and the first difference ends it: an overwritten model costs a few shards, and not all.
func (c Content) Compare(ctx context.Context, source publish.Source, files []model.File) error {
	left, err := c.doubtful(files)
	if err != nil {
		return err
	}
	slices.SortStableFunc(left, func(a, b listedFile) int { return cmp.Compare(a.Size, b.Size) })
	return concurrent.Each(ctx, left, parallelReads, func(ctx context.Context, f listedFile) error {
		content, err := source.Open(ctx, f.Path, 0, readahead.Caller{})
		if err != nil {
			return err
		}
		defer content.Close()
		sum := digest.SHA256.Digester()
		if _, err := io.CopyN(sum.Hash(), content, f.Size); err != nil {
			return fmt.Errorf("read %q: %w", f.Path, err)
		}
		if shorten(sum.Digest()) != f.hash {
			return otherFile(f.File)
		}
		return nil
	})
}

// images returns the images whose contents r keeps: the present one, and that of an undo.
func (r *Record) images() []digest.Digest {
	all := []digest.Digest{digest.Digest(r.Image.Digest)}
	if len(r.Earlier) > 0 {
		all = append(all, digest.Digest(r.Earlier[0].Digest))
	}
	return all
}

// AddContents gives r the contents of its images from the first of the sets that has them.
func (r *Record) AddContents(sets ...Contents) {
	for _, image := range r.images() {
		for _, set := range slices.Concat([]Contents{r.Contents}, sets) {
			if c, ok := set[image]; ok {
				r.setContent(image, c)
				break
			}
		}
	}
}

func (r *Record) setContent(image digest.Digest, c Content) {
	if r.Contents == nil {
		r.Contents = Contents{}
	}
	r.Contents[image] = c
}

// ContentsOf returns the contents of a record, which may be nil.
func ContentsOf(r *Record) Contents {
	if r == nil {
		return nil
	}
	return r.Contents
}

// Short returns a copy of r without the contents that make it too long for an annotation.
func (r *Record) Short() *Record {
	short := *r
	short.Contents = maps.Clone(r.Contents)
	for _, image := range slices.Backward(r.images()) {
		if len(short.marshal()) > maxShortBytes {
			delete(short.Contents, image)
		}
	}
	return &short
}
