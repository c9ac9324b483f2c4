package bucketstore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sync/errgroup"
)

// parallelFiles bounds the memory of CopyVolume. Each file takes one part.
const parallelFiles = 4

// CopyVolume adds the images in a registry's folder to the bucket, and leaves the folder as it is.
// It continues an interrupted copy. It does not repeat a finished one unless the folder's tags have
// changed: deleted models would return.
func (b *Bucket) CopyVolume(ctx context.Context, dir string) error {
	var contents, tags []string
	state := sha256.New()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		name = "/" + name
		switch {
		case err != nil, e.IsDir(), !strings.HasPrefix(name, imagesDir):
		case strings.HasSuffix(name, "/current/link"):
			var link []byte
			link, err = os.ReadFile(dir + name)
			fmt.Fprintln(state, name, string(link))
			tags = append(tags, name)
		case !strings.Contains(name, inUploads):
			contents = append(contents, name)
		}
		return err
	})
	if err != nil {
		return err
	}
	done := fmt.Sprintf("/copied/%x", state.Sum(nil))
	if _, err := b.Stat(ctx, done); !isMissing(err) {
		return err
	}
	for _, names := range [][]string{contents, tags} { // a tag never names an incomplete image
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(parallelFiles)
		for _, name := range names {
			if strings.HasPrefix(name, blobsDir) {
				group.Go(func() error { return b.copyBlob(ctx, dir, name) })
			} else {
				group.Go(func() error { return b.copyLink(ctx, dir, name) })
			}
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return b.PutContent(ctx, done, []byte(dir))
}

func (b *Bucket) copyLink(ctx context.Context, dir, name string) error {
	link, err := os.ReadFile(dir + name)
	if err != nil {
		return err
	}
	found, err := b.GetContent(ctx, name)
	if isMissing(err) {
		return b.PutContent(ctx, name, link)
	}
	if err == nil && !bytes.Equal(found, link) {
		return fmt.Errorf("volume and bucket have different images for %s: "+
			"delete that model in one of them, or copy to an empty folder", name)
	}
	return err
}

func (b *Bucket) copyBlob(ctx context.Context, dir, name string) error {
	if _, err := b.Stat(ctx, name); !isMissing(err) {
		return err
	}
	file, err := os.Open(dir + name)
	if err != nil {
		return err
	}
	defer file.Close()
	w, err := b.Writer(ctx, name, false)
	if err != nil {
		return err
	}
	if _, err := io.Copy(w, file); err != nil {
		return err // the next start drops the parts
	}
	return errors.Join(w.Commit(ctx), w.Close())
}
