package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// bufferSize is how many bytes are hashed and written at once. Piece hashes are fastest for 16 leaves.
const bufferSize = 16 * model.LeafSize

// remoteFile is a file that a server sends in ranges.
type remoteFile struct {
	url  string
	size int64
}

// download is the least that a program can do to get files: ranges of 16 MiB over several connections, pwrite and fsync.
type download struct {
	connections int
	tls         *tls.Config
	hashes      bool // also compute the hashes of the pieces
}

// toFolder returns the seconds until the files are in dir.
func (d download) toFolder(ctx context.Context, files []remoteFile, dir string) (seconds float64, err error) {
	const part = 16 << 20
	began := time.Now()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: d.tls, MaxIdleConnsPerHost: d.connections}}
	defer client.CloseIdleConnections()
	written := make([]*os.File, len(files))
	for i := range files {
		if written[i], err = os.Create(filepath.Join(dir, strconv.Itoa(i))); err != nil {
			return 0, err
		}
		defer written[i].Close()
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(d.connections)
	for off, more := int64(0), true; more; off += part {
		more = false
		for i, f := range files {
			if n := min(part, f.size-off); n > 0 {
				more = true
				group.Go(func() error { return d.copyRange(ctx, client, f.url, io.NewOffsetWriter(written[i], off), off, n) })
			}
		}
	}
	err = group.Wait()
	for _, f := range written {
		err = errors.Join(err, f.Sync())
	}
	return time.Since(began).Seconds(), err
}

func (d download) copyRange(ctx context.Context, client *http.Client, url string, to io.Writer, off, n int64) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusPartialContent {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	var pieces model.PieceHasher
	for buf, end := make([]byte, bufferSize), off+n; off < end; off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), end-off)]
		if _, err := io.ReadFull(resp.Body, buf); err != nil {
			return err
		}
		if d.hashes {
			_, _ = pieces.Write(buf) // never fails
		}
		if _, err := to.Write(buf); err != nil {
			return err
		}
	}
	return nil
}

// layersAt returns the layers of a model, as the registry serves them at addr.
func (s *suite) layersAt(ctx context.Context, m *modelImage, addr string) (files []remoteFile, err error) {
	repo, err := registry.Open(s.registry+"/"+m.name, registry.Config{PlainHTTP: true})
	if err != nil {
		return nil, err
	}
	defer repo.Close()
	image, err := model.Resolve(ctx, repo, "v1")
	if err != nil {
		return nil, err
	}
	for _, l := range image.Layers {
		files = append(files, remoteFile{fmt.Sprintf("http://%s/v2/%s/blobs/%s", addr, m.name, l.Digest), l.Size})
	}
	return files, nil
}
