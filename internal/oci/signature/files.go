package signature

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// maxHashers files are hashed at once, which is as fast as a good disk. Each takes hashBuffer bytes.
	maxHashers = 8
	hashBuffer = 1 << 20
)

// FileList has the hashes of a model.sig whose signature is right.
type FileList struct {
	digest digest.Digest
	files  modelsig.Files
}

// Digest returns the digest of model.sig.
func (l *FileList) Digest() digest.Digest { return l.digest }

// GatherFolder reads the model.sig of a folder. The error is a *Refusal if there is none.
func GatherFolder(dir string) (Evidence, error) {
	name := filepath.Join(dir, modelSigName)
	switch info, err := os.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
		return Evidence{}, refuse("the folder has no signature: %s is missing", modelSigName)
	case err != nil:
		return Evidence{}, err
	case !info.Mode().IsRegular():
		return Evidence{}, irregular(modelSigName)
	case info.Size() > maxModelSig:
		return Evidence{Oversized: true}, nil
	}
	raw, err := os.ReadFile(name)
	return Evidence{ModelSig: raw}, err
}

func irregular(path string) error {
	return refuse("%s covers only regular files, and %s is a link or a special file: "+
		`check a copy from "cp -rL", or the image`, modelSigName, quote(path, 160))
}

func changed(path string) error { return refuse("%v", modelsig.Changed(path)) }

// checkNames compares the list with a model's files, whose sizes are given by path.
func (l *FileList) checkNames(sizes map[string]int64) error {
	if err := l.files.Compare(sizes); err != nil {
		return refuse("%v", err)
	}
	return nil
}

// CheckTable returns a *Refusal if the file table shows that img has other files. That saves a download. Success
// proves nothing, because whoever pushes an image writes its table.
func (l *FileList) CheckTable(img *model.Image) error {
	sizes := map[string]int64{}
	for _, layer := range img.Layers {
		for _, f := range layer.Files {
			sizes[f.Path] = f.Size
			if shards := l.files[f.Path]; len(shards) == 1 && shards[0].Sum != f.SHA256 {
				return changed(f.Path)
			}
		}
	}
	return l.checkNames(sizes)
}

// CheckFolder hashes every file below dir. skip names subfolders that are the caller's own, and not the model's.
// The error is a *Refusal, unless the files cannot be read.
func (l *FileList) CheckFolder(ctx context.Context, dir string, skip ...string) error {
	return l.checkFolder(ctx, dir, func(path string, isDir bool) bool { return isDir && slices.Contains(skip, path) })
}

// CheckSource is CheckFolder for a download or a clone. It skips the files of tools, as packing does,
// unless they are listed. So it must not check the files of an image.
func (l *FileList) CheckSource(ctx context.Context, dir string) error {
	listed := map[string]bool{} // with their folders
	for name := range l.files {
		for ; !listed[name]; name = path.Dir(name) {
			listed[name] = true
		}
	}
	return l.checkFolder(ctx, dir, func(name string, _ bool) bool {
		return !listed[name] && model.CurrentRules.ToolPrefix(name) != ""
	})
}

// skipFunc reports whether a file or folder is no part of the model.
type skipFunc func(path string, isDir bool) bool

func (l *FileList) checkFolder(ctx context.Context, dir string, skip skipFunc) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	sizes, err := listFolder(root.FS(), skip)
	if err != nil {
		return err
	}
	if err := l.checkNames(sizes); err != nil {
		return err
	}
	// Large files come first, so that the hashers end at about the same time.
	paths := slices.SortedFunc(maps.Keys(l.files), func(a, b string) int { return cmp.Compare(sizes[b], sizes[a]) })
	var mu sync.Mutex
	var wrong []string // all are collected, so that each try names the same file
	err = concurrent.Each(ctx, paths, min(runtime.GOMAXPROCS(0), maxHashers), func(ctx context.Context, path string) error {
		f, err := root.Open(filepath.FromSlash(path))
		if err != nil {
			return err
		}
		defer f.Close()
		same, err := matchesShards(stream.WithContext(ctx, f), sizes[path], l.files[path])
		if !same {
			mu.Lock()
			defer mu.Unlock()
			wrong = append(wrong, path)
		}
		return err
	})
	if err == nil && len(wrong) > 0 {
		return changed(slices.Min(wrong))
	}
	return err
}

// listFolder returns the sizes of all files by path.
func listFolder(folder fs.FS, skip skipFunc) (map[string]int64, error) {
	sizes := map[string]int64{}
	err := fs.WalkDir(folder, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && skip(path, true):
			return fs.SkipDir
		case entry.IsDir() || skip(path, false):
			return nil
		case !entry.Type().IsRegular():
			return irregular(path)
		}
		info, err := entry.Info()
		if err == nil {
			sizes[path] = info.Size()
		}
		return err
	})
	return sizes, err
}

// matchesShards hashes a file of about size bytes. The last shard takes all remaining bytes, so none can be added.
func matchesShards(file io.Reader, size int64, shards []modelsig.Shard) (bool, error) {
	buffer := make([]byte, min(size+1, hashBuffer))
	for i, s := range shards {
		content, sum := file, digest.SHA256.Digester()
		if i < len(shards)-1 {
			content = io.LimitReader(file, s.End-s.Start)
		}
		if _, err := io.CopyBuffer(sum.Hash(), content, buffer); err != nil || sum.Digest() != s.Sum {
			return false, err
		}
	}
	return true, nil
}

// CheckImage is CheckFolder for an image in a registry. It reads all layers, and stores nothing.
func (l *FileList) CheckImage(ctx context.Context, repo *registry.Repository, img *model.Image) error {
	if err := l.CheckTable(img); err != nil {
		return err
	}
	if err := checkPlatforms(ctx, repo, img); err != nil {
		return err
	}
	return concurrent.Each(ctx, img.Layers, parallelReads, func(ctx context.Context, layer model.Layer) error {
		body, err := repo.OpenRange(ctx, ocispec.Descriptor{Digest: layer.Digest, Size: layer.Size}, 0, layer.Size)
		if err != nil {
			return err
		}
		defer body.Close()
		sum := layer.Digest.Verifier()
		if err := l.checkLayer(io.TeeReader(body, sum), layer); err != nil {
			return err
		}
		if !sum.Verified() {
			return fmt.Errorf("layer %s is damaged: %s", layer.Digest, repo.RepairAdvice(layer.Digest))
		}
		return nil
	})
}

// checkPlatforms refuses an index that gives other layers to some machines. Shoal reads only one manifest, but
// container runtimes choose theirs by the platform.
func checkPlatforms(ctx context.Context, repo *registry.Repository, img *model.Image) error {
	if img.Index.Digest == "" {
		return nil
	}
	index, err := readContents(ctx, repo, img.Index)
	if err != nil {
		return err
	}
	isMetadata := func(l ocispec.Descriptor) bool {
		return l.MediaType == model.MediaTypeFileTable || l.MediaType == model.MediaTypeHashLayer
	}
	same := func(a ocispec.Descriptor, b model.Layer) bool { return a.Digest == b.Digest }
	for _, desc := range index.Manifests {
		manifest, err := readContents(ctx, repo, desc)
		if err != nil {
			return err
		}
		layers := slices.DeleteFunc(manifest.Layers, isMetadata)
		if len(manifest.Manifests) > 0 || len(layers) > 0 && !slices.EqualFunc(layers, img.Layers, same) {
			return refuse("manifest %s has other layers than those with the files of %s", desc.Digest, modelSigName)
		}
	}
	return nil
}

// contents is what an index or a manifest lists.
type contents struct{ Manifests, Layers []ocispec.Descriptor }

func readContents(ctx context.Context, repo *registry.Repository, desc ocispec.Descriptor) (c contents, err error) {
	raw, err := repo.ReadManifest(ctx, desc)
	if err != nil {
		return c, err
	}
	if err := stream.UnmarshalJSON(raw, &c, stream.ValuesInManifest); err != nil {
		return c, fmt.Errorf("manifest %s: %w", desc.Digest, err)
	}
	return c, nil
}

func (l *FileList) checkLayer(tar io.Reader, layer model.Layer) error {
	for i, f := range layer.Files {
		if err := checkSkeleton(tar, layer, i); err != nil {
			return err
		}
		shards := l.files[f.Path]
		if shards == nil { // a file that need not be listed
			shards = []modelsig.Shard{{Sum: f.SHA256}}
		}
		if same, err := matchesShards(io.LimitReader(tar, f.Size), f.Size, shards); !same {
			return cmp.Or(err, changed(f.Path))
		}
	}
	return checkSkeleton(tar, layer, len(layer.Files))
}

// checkSkeleton reads the headers before file i. Other headers could give other files to tools that unpack the tar.
func checkSkeleton(tar io.Reader, layer model.Layer, i int) error {
	_, want := layer.SkeletonBefore(i)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(tar, got); err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return refuse("layer %s has other tar headers than the files of %s", layer.Digest, modelSigName)
	}
	return nil
}
