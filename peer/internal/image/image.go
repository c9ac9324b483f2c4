// Package image is what a reference names: a model image or an ordinary one. It reads both kinds from a
// registry and describes them to the store, so that package peer and its parts can treat them alike.
package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Image is what a reference names: a model image, or an ordinary one. Either Model or Ordinary is set. The JSON form is
// saved on the disk.
type Image struct {
	Model    *model.Image    `json:"model,omitempty"`
	Ordinary *ordinary.Image `json:"foreign,omitempty"`
	// Lost says why a model image is fetched as an ordinary one, and Remedy what to do about it.
	Lost   string `json:"lost,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	// Confirmed means that the image's own repository has every layer. See package permission.
	Confirmed bool `json:"confirmed,omitempty"`
	// Metadata is set for a model image that was just read, until it is saved with a verdict.
	Metadata *Metadata `json:"-"`
}

// Note returns a warning for users about the image, or "".
func (i *Image) Note() string {
	if i.Lost == "" {
		return ""
	}
	note := "it is fetched as an ordinary image, which is slower and takes twice the disk space, " +
		"because " + i.Lost
	if i.Remedy != "" {
		note += "; " + i.Remedy
	}
	return note
}

// Manifest returns the digest of the manifest, by which the store knows the image.
func (i *Image) Manifest() digest.Digest {
	if i.Model != nil {
		return i.Model.Manifest.Digest
	}
	return i.Ordinary.Manifest.Digest
}

// Digest returns the digest that the reference names: that of the index, or of the manifest if there is no index.
func (i *Image) Digest() digest.Digest {
	if i.Model != nil {
		return i.Model.Digest()
	}
	return cmp.Or(i.Ordinary.Index, i.Ordinary.Manifest.Digest)
}

// DraftDigest returns the digest of the draft with the files of a model image, or "" if there can be none. The file
// table can claim any files.
func (i *Image) DraftDigest() digest.Digest {
	if i.Model == nil {
		return ""
	}
	var files []draft.File
	for _, l := range i.Model.Layers {
		for _, f := range l.Files {
			if files = append(files, draft.File{Path: f.Path, Size: f.Size, SHA256: f.SHA256}); len(files) > draft.MaxFiles {
				return ""
			}
		}
	}
	return digest.FromBytes(draft.Manifest(files))
}

// Checksums returns the checksums of the files, by path. An ordinary image, such as a draft, tells only those of the
// files that are whole layers.
func (i *Image) Checksums() map[string]clientcache.Checksum {
	sums := map[string]clientcache.Checksum{}
	if i.Model == nil {
		for _, l := range i.Ordinary.Layers {
			if l.Encoding == ordinary.Raw && l.Digest.Algorithm() == digest.SHA256 {
				sums[l.Path] = clientcache.Checksum{SHA256: l.Digest.Encoded()}
			}
		}
		return sums
	}
	for _, l := range i.Model.Layers {
		for _, f := range l.Files {
			sum := clientcache.Checksum{SHA256: f.SHA256.Encoded()}
			if blob, isOfGit := strings.CutPrefix(f.SourceChecksum, "git-blob:"); isOfGit {
				sum.GitBlob = blob
			}
			sums[f.Path] = sum
		}
	}
	return sums
}

// Size returns the size of the layers in bytes.
func (i *Image) Size() int64 {
	if i.Model != nil {
		return i.Model.Size()
	}
	return i.Ordinary.Size()
}

// Specs describes the layers to the store, each layer once. The specs do not include the piece hashes.
func (i *Image) Specs() []store.Spec {
	var out []store.Spec
	if i.Model != nil {
		for _, l := range i.Model.Layers {
			out = append(out, store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Layer: &l})
		}
		return out
	}
	seen := map[store.Key]bool{}
	for _, l := range i.Ordinary.Layers {
		if spec := transfer.RawBlob(l.Digest, l.Size); !seen[spec.Key()] {
			seen[spec.Key()] = true
			out = append(out, spec)
		}
	}
	return out
}

// maxImage is the maximum size of an image in bytes. It keeps sums of sizes from overflowing.
const maxImage = 1 << 60

// Validate checks an image that was read from a file.
func (i *Image) Validate() error {
	if (i.Model == nil) == (i.Ordinary == nil) {
		return errors.New("is neither a model image nor an ordinary image")
	}
	if err := digests.Check(i.Manifest()); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	left := int64(maxImage)
	subtract := func(size int64) error {
		if size < 0 || size > left {
			return fmt.Errorf("layer of %d bytes is out of range", size)
		}
		left -= size
		return nil
	}
	if i.Model != nil {
		for _, l := range i.Model.Layers {
			if err := errors.Join(l.Validate(), subtract(l.Size)); err != nil {
				return err
			}
		}
	} else {
		for _, l := range i.Ordinary.Layers {
			if err := errors.Join(digests.Check(l.Digest), subtract(l.Size)); err != nil {
				return err
			}
		}
	}
	if len(i.Specs()) == 0 {
		return errors.New("has no layers")
	}
	return nil
}

// MakeAvailable makes the image's files visible in the folder of the model called name, and returns their folder. All
// layers must be complete. The layers of an ordinary image are unpacked, unless mayUnpack returns an error. Nothing
// else changes the folder between these two steps.
func (i *Image) MakeAvailable(ctx context.Context, s *store.Store, name string, mayUnpack func(digest.Digest) error) (string, error) {
	if i.Model != nil {
		return s.MakeAvailable(ctx, store.Model{Name: name, Digest: i.Manifest(), Layers: i.Model.Layers})
	}
	tree := store.UnpackedModel{Name: name, Digest: i.Manifest()}
	for _, spec := range i.Specs() {
		tree.Layers = append(tree.Layers, spec.Key())
	}
	tree.Unpack = func(ctx context.Context, dir string, data func(store.Key) string) error {
		if err := mayUnpack(i.Manifest()); err != nil {
			return err
		}
		room, err := s.FreeSpace()
		if err != nil {
			return err
		}
		open := func(l ordinary.Layer) (io.ReadCloser, error) {
			r, err := s.OpenVerified(ctx, l.Digest)
			if err != nil {
				return nil, err
			}
			return sectionCloser{io.NewSectionReader(r, 0, r.Size()), r}, nil
		}
		return ordinary.Unpack(ctx, dir, i.Ordinary, open, ordinary.Options{
			MaxBytes: max(1, room),
			Link:     func(l ordinary.Layer) string { return data(transfer.RawBlob(l.Digest, l.Size).Key()) },
		})
	}
	return s.MakeUnpackedAvailable(ctx, tree)
}

// DamageOf describes the wrong pieces that were found in a layer of the image.
func (i *Image) DamageOf(blob *store.Blob) *store.DamageError {
	if i.Ordinary != nil {
		for _, l := range i.Ordinary.Layers {
			if l.Digest == blob.Key().Digest && l.Encoding == ordinary.Raw {
				return &store.DamageError{File: l.Path, Problem: "has wrong bytes"}
			}
		}
	}
	return cmp.Or(blob.LastDamage(), &store.DamageError{Problem: fmt.Sprintf("the layer %s has wrong bytes", blob.Key().Digest)})
}

type sectionCloser struct {
	io.Reader
	io.Closer
}

// ManifestOf returns the manifest of the image whose files are in dir. The store names the folder after it.
func ManifestOf(dir string) digest.Digest {
	return digest.NewDigestFromEncoded(digest.SHA256, filepath.Base(dir))
}
