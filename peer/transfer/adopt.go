package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/stream"
)

// adoptFiles takes over any content of the layer that it finds in the folders of Config.Adopt: files of the model, or
// the layer's blob in an OCI image layout. The store verifies them. Missing and wrong pieces are fetched.
func (t *transfer) adoptFiles(ctx context.Context) error {
	if t.blob.HeldBytes() > 0 || len(t.manager.cfg.Adopt) == 0 {
		return nil
	}
	var found bool
	for _, dir := range t.manager.cfg.Adopt {
		some, err := t.adoptFrom(ctx, dir)
		if err != nil {
			return err
		}
		found = found || some
	}
	if !found {
		return nil
	}
	if err := t.blob.MarkAdopted(ctx); err != nil {
		return err
	}
	t.manager.log.Info("a layer was taken over from the disk", "digest", t.key.Digest, "bytes", t.blob.HeldBytes(), "of", t.size)
	return nil
}

func (t *transfer) adoptFrom(ctx context.Context, dir string) (found bool, err error) {
	blob := filepath.Join(dir, "blobs", "sha256", t.key.Digest.Encoded())
	if t.layer == nil {
		return t.adoptFile(ctx, 0, blob)
	}
	for i, file := range t.layer.Files {
		ok, err := t.adoptFile(ctx, i, filepath.Join(dir, filepath.FromSlash(file.Path)))
		if err != nil {
			return found, err
		}
		found = found || ok
	}
	if found {
		return true, nil
	}
	return t.adoptTar(ctx, blob)
}

// adoptFile gives the store a file to use as file i of the layer. It follows symbolic links, because the caches of
// model hubs consist of them.
func (t *transfer) adoptFile(ctx context.Context, i int, path string) (bool, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false, nil //nolint:nilerr // a file that is missing or not readable is fetched
	}
	ok, err := t.blob.AdoptFile(ctx, i, path)
	if errors.Is(err, fs.ErrPermission) {
		t.manager.log.Warn("a file cannot be taken over", "path", path, "error", err)
		return false, nil
	}
	return ok, err
}

// adoptTar copies the layer's blob from an OCI image layout into the store, which unpacks it.
func (t *transfer) adoptTar(ctx context.Context, path string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, nil //nolint:nilerr // a file that is missing or not readable is fetched
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() != t.size {
		return false, err
	}
	to := io.NewOffsetWriter(t.blob, 0)
	_, err = io.CopyBuffer(struct{ io.Writer }{to}, stream.WithContext(ctx, f), make([]byte, 1<<20))
	return err == nil, err
}
