// Package containerimage builds container images from files, without a container engine. cmd/image builds Shoal's own
// image with it, and tests build theirs. The same files always give the same image.
package containerimage

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"maps"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Image is a container image for one platform.
type Image struct {
	Entrypoint []string
	Env        []string          // NAME=VALUE
	User       string            // "UID:GID"; empty means root
	Labels     map[string]string // such as org.opencontainers.image.version
	Layers     []Files
	Gzip       bool   // compress the layers
	Arch       string // empty means that of this machine
}

// Index is an image for several platforms, with one Image for each.
type Index []Image

// Files are the files of a layer. The key is the path in the image, and the value the file on this machine. They
// belong to root, and are executable if the file on this machine is. A path that ends with a slash is an empty folder
// that everyone can write to, like /tmp.
type Files map[string]string

// blob is a layer, a config, a manifest or an index.
type blob struct {
	ocispec.Descriptor
	content []byte
}

func newBlob(mediaType string, content []byte) blob {
	return blob{ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}, content}
}

func newJSON(mediaType string, value any) (blob, error) {
	raw, err := json.Marshal(value)
	return newBlob(mediaType, raw), err
}

func (im Image) platform() ocispec.Platform {
	return ocispec.Platform{Architecture: cmp.Or(im.Arch, runtime.GOARCH), OS: "linux"}
}

// blobs returns all blobs of the image. The manifest comes last.
func (im Image) blobs() ([]blob, error) {
	var all []blob
	config := ocispec.Image{
		Platform: im.platform(),
		Config:   ocispec.ImageConfig{Entrypoint: im.Entrypoint, Env: im.Env, User: im.User, Labels: im.Labels},
		RootFS:   ocispec.RootFS{Type: "layers"},
	}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	for _, files := range im.Layers {
		tarred, err := files.tar()
		if err != nil {
			return nil, err
		}
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromBytes(tarred))
		layer := newBlob(ocispec.MediaTypeImageLayer, tarred)
		if im.Gzip {
			packed, err := compress(tarred)
			if err != nil {
				return nil, err
			}
			layer = newBlob(ocispec.MediaTypeImageLayerGzip, packed)
		}
		all = append(all, layer)
		manifest.Layers = append(manifest.Layers, layer.Descriptor)
	}
	described, err := newJSON(ocispec.MediaTypeImageConfig, config)
	if err != nil {
		return nil, err
	}
	manifest.Config = described.Descriptor
	root, err := newJSON(manifest.MediaType, manifest)
	return append(all, described, root), err
}

// blobs returns the blobs of all images. The index comes last.
func (x Index) blobs() ([]blob, error) {
	var all []blob
	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex}
	for _, im := range x {
		parts, err := im.blobs()
		if err != nil {
			return nil, err
		}
		all = append(all, parts...)
		manifest, platform := parts[len(parts)-1].Descriptor, im.platform()
		manifest.Platform = &platform
		index.Manifests = append(index.Manifests, manifest)
	}
	root, err := newJSON(index.MediaType, index)
	return append(all, root), err
}

// compress compresses a layer. The result depends on the version of Go.
func compress(tarred []byte) ([]byte, error) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	if _, err := z.Write(tarred); err != nil {
		return nil, err
	}
	err := z.Close()
	return packed.Bytes(), err
}

// tar returns a tar with the files and their folders.
func (f Files) tar() ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	made := map[string]bool{".": true}
	var folders func(dir string) error
	folders = func(dir string) error {
		if made[dir] {
			return nil
		}
		made[dir] = true
		if err := folders(path.Dir(dir)); err != nil {
			return err
		}
		return w.WriteHeader(&tar.Header{Name: dir + "/", Typeflag: tar.TypeDir, Mode: 0o755})
	}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		inside := path.Clean("/" + name)[1:]
		if err := folders(path.Dir(inside)); err != nil {
			return nil, err
		}
		if strings.HasSuffix(name, "/") {
			made[inside] = true
			if err := w.WriteHeader(&tar.Header{Name: inside + "/", Typeflag: tar.TypeDir, Mode: 0o1777}); err != nil {
				return nil, err
			}
			continue
		}
		if err := addFile(w, inside, f[name]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

func addFile(w *tar.Writer, name, file string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	mode := int64(0o644) // independent of the umask
	if info.Mode()&0o100 != 0 {
		mode = 0o755
	}
	return writeTar(w, name, mode, content)
}

func writeTar(w *tar.Writer, name string, mode int64, content []byte) error {
	if err := w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: mode, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}
