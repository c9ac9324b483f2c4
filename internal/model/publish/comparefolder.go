package publish

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/stream"
)

// compareFolder compares dir with the image. If they differ, it returns the first difference, else
// "". It changes nothing.
func (p *puller) compareFolder(ctx context.Context, dir string) (other string, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer root.Close()
	layers := p.result.Image.Layers
	known := map[string]bool{}
	for _, l := range layers {
		for _, m := range l.Files {
			known[m.Path] = true
			info, err := root.Stat(filepath.FromSlash(m.Path))
			if err != nil || info.Size() != m.Size {
				return m.Path + " is missing or has another size", nil
			}
			if m.Executable && info.Mode()&0o111 == 0 && runtime.GOOS != "windows" {
				return m.Path + " is not executable", nil
			}
		}
	}
	if other, err = unknownFile(dir, known); err != nil || other != "" {
		return other, err
	}
	p.log.Info("the directory has files with these names and sizes: comparing their contents", "dir", dir)
	var differs atomic.Value
	err = p.pullEach(ctx, layerSizes(layers), func(ctx context.Context, i int) (int64, error) {
		progress := p.layerProgress(i)
		buf := make([]byte, copyBuffer)
		for _, m := range layers[i].Files {
			f, err := root.Open(filepath.FromSlash(m.Path))
			if err != nil {
				return 0, err
			}
			sum := digest.SHA256.Digester()
			err = copyExactly(sum.Hash(), stream.WithContext(ctx, f), m.Size, buf)
			f.Close()
			if err != nil {
				return 0, err
			}
			if sum.Digest() != m.SHA256 {
				differs.Store(m.Path + " has other content")
				return 0, nil
			}
		}
		if progress.Done = progress.Size; p.onProgress != nil {
			p.onProgress(progress)
		}
		return 0, nil
	}, nil)
	if err == nil {
		other, _ = differs.Load().(string)
	}
	return other, err
}

// unknownFile returns a message naming a file below dir that is not in known, or "" if there is none. Such a file
// matters, because programs that load a model may read all files of its folder.
func unknownFile(dir string, known map[string]bool) (other string, err error) {
	err = filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		switch {
		case err != nil:
			return err
		case e.IsDir() && (rel == "lost+found" || rel == partialInside):
			return filepath.SkipDir
		case !e.IsDir() && !known[filepath.ToSlash(rel)]:
			other = rel + " is not part of it"
			return filepath.SkipAll
		}
		return nil
	})
	return other, err
}
