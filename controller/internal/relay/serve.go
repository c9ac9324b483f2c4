package relay

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/source/modelhub"
)

// Path is where the Relay has to be served. The id of a draft follows it, and then its repository.
const Path = "/v2/"

var paths = sync.OnceValue(pullapi.NewParser)

// ServeHTTP implements http.Handler. It answers only mirrors, which decide what nodes may read.
func (r *Relay) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if who, ok := certs.From(req); !ok || who.Role != certs.Mirror {
		pullapi.WriteError(w, http.StatusForbidden, "DENIED", "only mirrors read drafts. Pods get a model through its claim")
		return
	}
	target, err := paths().Parse(req.URL.Path)
	if err != nil {
		pullapi.WriteError(w, http.StatusNotFound, "UNSUPPORTED", err.Error())
		return
	}
	if target.Kind == pullapi.Base {
		return
	}
	id, _, _ := strings.Cut(target.Repository, "/")
	d, _ := target.Digest()
	offers := slices.DeleteFunc(r.find(id), func(o *offer) bool {
		_, isFile := o.files[d]
		return !isFile && o.Digest != d
	})
	if len(offers) == 0 { // a refusal would end the downloads that wait for a restarted controller
		pullapi.WriteError(w, http.StatusServiceUnavailable, "UNAVAILABLE", "the hub does not offer this draft now")
		return
	}
	// The first to ask pays for the bytes, as long as its login works.
	o := slices.MinFunc(offers, func(a, b *offer) int { return cmp.Or(a.trouble()-b.trouble(), a.since.Compare(b.since)) })
	file, isFile := o.files[d]
	switch {
	case target.Kind == pullapi.Manifests && d == o.Digest:
		pullapi.ServeManifest(w, req, pullapi.Manifest{MediaType: ocispec.MediaTypeImageManifest, Digest: d, Content: o.manifest})
	case target.Kind != pullapi.Blobs || !isFile:
		pullapi.WriteError(w, http.StatusNotFound, "NAME_UNKNOWN", "the draft has only its manifest and its files")
	case req.Method == http.MethodHead:
		pullapi.HeadBlob(w, d, file.Size)
	default:
		sendFile(w, req, &sourceFile{offer: o, sharers: offers, file: file, header: req.Header.Get("Range")})
	}
}

func sendFile(w http.ResponseWriter, req *http.Request, blob *sourceFile) {
	defer blob.Close()
	req.Header.Del("If-Range") // the content of a digest never changes
	_, err := pullapi.ServeBlob(w, req, blob.file.SHA256, blob)
	if _, isBroken := errors.AsType[*pullapi.BrokenError](err); isBroken {
		panic(http.ErrAbortHandler)
	}
	if errors.Is(err, pullapi.ErrRange) {
		pullapi.WriteError(w, http.StatusRequestedRangeNotSatisfiable, "RANGE_INVALID", err.Error())
	} else if err != nil {
		pullapi.WriteError(w, http.StatusBadGateway, pullapi.CodeUpstream, err.Error())
	}
}

var buffers = sync.Pool{New: func() any { return new([256 << 10]byte) }}

// sourceFile is the pullapi.Blob of one request.
type sourceFile struct {
	offer   *offer   // whose login reads the file
	sharers []*offer // all that have the file
	file    draft.File
	header  string // Range

	content io.ReadCloser
	first   []byte // what Wait has read
}

// Size implements pullapi.Blob.
func (s *sourceFile) Size() int64 { return s.file.Size }

// Wait implements pullapi.Blob. The mirror thus sees the source's errors and its distance.
func (s *sourceFile) Wait(ctx context.Context, _ int64) error {
	off, n, _, err := pullapi.ParseRange(s.header, s.file.Size)
	if err != nil {
		return err
	}
	s.first = make([]byte, min(n, 1))
	s.content, err = s.offer.source.OpenRange(ctx, s.file.Path, off, n, s.offer.pause.Note)
	if err == nil {
		_, err = io.ReadFull(s.content, s.first)
	}
	s.offer.isRefused.Store(modelhub.IsDenied(err))
	return err
}

// CopyRange implements pullapi.Blob.
func (s *sourceFile) CopyRange(_ context.Context, w io.Writer, _, n int64) error {
	buf := buffers.Get().(*[256 << 10]byte)
	defer buffers.Put(buf)
	for got := copy(buf[:], s.first); n > 0; got = 0 {
		if rest := buf[got:min(int64(len(buf)), n)]; len(rest) > 0 {
			more, err := io.ReadAtLeast(s.content, rest, 1)
			if err != nil {
				return err
			}
			got += more
		}
		if _, err := w.Write(buf[:got]); err != nil {
			return err
		}
		for _, o := range s.sharers {
			o.noteSent(got)
		}
		n -= int64(got)
	}
	return nil
}

// Close implements pullapi.Blob.
func (s *sourceFile) Close() {
	if s.content != nil {
		s.content.Close()
	}
}
