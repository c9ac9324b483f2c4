package ocilayout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// Open returns an image of a layout as a repository that can only be read. Its Reference has the image's tag, or its
// digest if it has none. The caller calls end when it has finished with the repository.
//
// Open refuses a layout that is cut off. The caller has to verify the digests of blobs, as with any registry.
func Open(l Location) (repo *registry.Repository, end func(), err error) {
	from, err := openFiles(l)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", l, err)
	}
	m, err := findImage(from, l.Reference)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("%s: %w", l, err), from.Close())
	}
	listener := &pipes{accepted: make(chan net.Conn), closed: make(chan struct{})}
	repo, err = registry.Open("layout.invalid/image", registry.Config{
		Name: l.String(), PlainHTTP: true, Dial: listener.dial, Credential: auth.StaticCredential("", auth.EmptyCredential),
	})
	if err != nil {
		return nil, nil, errors.Join(err, from.Close())
	}
	repo.Reference.Reference = m.reference
	server := &http.Server{Handler: m.handler(), ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it ends only when it is closed
	return repo, func() {
		repo.Close()
		_ = server.Close()
		serving.Wait()
		_ = from.Close() // nothing was written
	}, nil
}

func (m *image) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v2/image/blobs/{digest}", func(w http.ResponseWriter, r *http.Request) {
		m.serveFile(w, r, ocispec.Descriptor{MediaType: "application/octet-stream", Digest: digest.Digest(r.PathValue("digest"))})
	})
	mux.HandleFunc("GET /v2/image/manifests/{reference}", func(w http.ResponseWriter, r *http.Request) {
		d, isTag := m.tags[r.PathValue("reference")]
		if !isTag {
			d = digest.Digest(r.PathValue("reference"))
		}
		m.serveFile(w, r, m.manifests[d])
	})
	mux.HandleFunc("GET /v2/image/tags/list", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string][]string{"tags": slices.Sorted(maps.Keys(m.tags))})
	})
	mux.HandleFunc("GET /v2/image/referrers/{digest}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", ocispec.MediaTypeImageIndex)
		_ = json.NewEncoder(w).Encode(newIndex(m.referrers[digest.Digest(r.PathValue("digest"))]))
	})
	return mux
}

func newIndex(entries []ocispec.Descriptor) ocispec.Index {
	return ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex,
		Manifests: append([]ocispec.Descriptor{}, entries...),
	}
}

func (m *image) serveFile(w http.ResponseWriter, r *http.Request, desc ocispec.Descriptor) {
	f, err := file{}, fs.ErrNotExist
	if desc.Digest.Validate() == nil {
		f, err = m.files.open(blobName(desc.Digest))
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		pullapi.WriteError(w, http.StatusNotFound, "BLOB_UNKNOWN", "it is missing: transfer the layout again")
	case err != nil:
		pullapi.WriteError(w, http.StatusForbidden, "DENIED", err.Error())
	default:
		w.Header().Set("Content-Type", desc.MediaType)
		w.Header().Set("Docker-Content-Digest", desc.Digest.String())
		http.ServeContent(w, r, "", time.Time{}, f)
		_ = f.close() // nothing was written
	}
}

// pipes is a net.Listener for connections within this process. A port would let other users read the layout.
type pipes struct {
	accepted chan net.Conn
	closed   chan struct{}
}

func (p *pipes) dial(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.accepted <- server:
		return client, nil
	case <-p.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.accepted:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. An http.Server calls it once.
func (p *pipes) Close() error {
	close(p.closed)
	return nil
}

// Addr implements net.Listener.
func (*pipes) Addr() net.Addr { return &net.UnixAddr{Name: "layout", Net: "pipe"} }
