package registry

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestQuirks: each question gets the same answer, whatever the registry does to its headers.
func TestQuirks(t *testing.T) {
	blob, desc := blobOf(smallBlob + 1)
	_, other := blobOf(10)
	raw := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":"a/b","digest":%q,"size":%d},"layers":[]}`,
		ocispec.MediaTypeImageManifest, desc.Digest, desc.Size)
	manifest := content.NewDescriptorFromBytes(ocispec.MediaTypeImageManifest, raw)
	for name, quirk := range registrytest.Quirks() {
		t.Run(name, func(t *testing.T) {
			ctx, repo := wait.Context(t), serve(t, quirk(newApp(t)))
			for _, d := range []ocispec.Descriptor{desc, manifest} {
				if there, err := repo.Exists(ctx, d); there || err != nil {
					t.Errorf("%s before the push: %v, %v", d.MediaType, there, err)
				}
			}
			err := errors.Join(repo.Push(ctx, desc, bytes.NewReader(blob)), repo.PushReference(ctx, manifest, bytes.NewReader(raw), "v1"))
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range []ocispec.Descriptor{desc, manifest} {
				there, err := repo.Exists(ctx, d)
				if _, fetchErr := content.FetchAll(ctx, repo, d); !there || errors.Join(err, fetchErr, repo.Check(ctx, d)) != nil {
					t.Errorf("%s: exists: %v, %v; fetch: %v; check: %v", d.MediaType, there, err, fetchErr, repo.Check(ctx, d))
				}
			}
			if err := repo.Tag(ctx, manifest, "v2"); err != nil {
				t.Error(err)
			}
			for _, reference := range []string{"v2", manifest.Digest.String()} {
				if got, err := repo.Resolve(ctx, reference); err != nil || !content.Equal(got, manifest) {
					t.Errorf("resolve %s: %v, %v", reference, got, err)
				}
				if got, err := repo.CurrentDigest(ctx, reference, manifest.Digest); err != nil || got != manifest.Digest {
					t.Errorf("the digest of %s: %v, %v", reference, got, err)
				}
			}
			if size, err := repo.BlobSize(ctx, desc.Digest); err != nil || size != desc.Size {
				t.Errorf("%d bytes, %v", size, err)
			}
			if _, err := repo.BlobSize(ctx, other.Digest); !errors.Is(err, errdef.ErrNotFound) {
				t.Errorf("a missing blob: %v", err)
			}
			if _, err := repo.CurrentDigest(ctx, "v3", manifest.Digest); !errors.Is(err, errdef.ErrNotFound) {
				t.Errorf("a missing tag: %v", err)
			}
		})
	}
}

// TestManifestIsOnePull: registries count each GET of a manifest against a limit.
func TestManifestIsOnePull(t *testing.T) {
	raw := []byte(`{"schemaVersion":2}`)
	var gets atomic.Int64
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			gets.Add(1)
		}
		w.Header().Set(digestHeader, digest.FromBytes(raw).String())
		w.Write(raw)
	}))
	desc, err := repo.Resolve(wait.Context(t), "v1")
	_, again := repo.Resolve(wait.Context(t), desc.Digest.String())
	_, fetched := content.FetchAll(wait.Context(t), repo, desc)
	_, polled := repo.CurrentDigest(wait.Context(t), "v1", desc.Digest)
	if err := errors.Join(err, again, fetched, polled); err != nil || gets.Load() != 1 {
		t.Errorf("%d GET requests, %v", gets.Load(), err)
	}
}

func TestParseManifest(t *testing.T) {
	const (
		index    = `{"schemaVersion":2,"manifests":[]}`
		image    = `{"schemaVersion":2,"config":{"mediaType":"a/b"},"layers":[]}`
		oci      = ocispec.MediaTypeImageManifest
		ociIndex = ocispec.MediaTypeImageIndex
	)
	wrong := digest.FromString("other").String()
	for name, c := range map[string]struct {
		raw, told, digest, reference string
		want, refused                string
	}{
		"its own type comes first":    {raw: `{"mediaType":"` + model.MediaTypeDockerList + `"}`, told: oci, want: model.MediaTypeDockerList},
		"a type with parameters":      {raw: image, told: strings.ToUpper(model.MediaTypeDockerManifest) + "; charset=utf-8", want: model.MediaTypeDockerManifest},
		"an index without any type":   {raw: index, want: ociIndex},
		"an index as a manifest":      {raw: index, told: oci, want: ociIndex},
		"a manifest as an index":      {raw: image, told: ociIndex, want: oci},
		"a list without its own type": {raw: index, told: model.MediaTypeDockerList, want: model.MediaTypeDockerList},
		"a manifest as text":          {raw: image, told: "text/plain", want: oci},
		"docker's config":             {raw: `{"config":{"mediaType":"application/vnd.docker.container.image.v1+json"}}`, want: model.MediaTypeDockerManifest},
		"a digest of sha512":          {raw: image, digest: digest.SHA512.FromString(image).String(), want: oci},
		"by digest, a wrong header":   {raw: image, digest: wrong, reference: digest.FromString(image).String(), want: oci},

		"by tag, a wrong header":    {raw: image, digest: wrong, refused: "came as"},
		"by digest, other content":  {raw: image, digest: digest.FromString(image).String(), reference: wrong, refused: "came as"},
		"a wrong digest of sha512":  {raw: image, digest: digest.SHA512.FromString(index).String(), refused: "came as"},
		"a malformed reference":     {raw: image, reference: "sha256:0", refused: "invalid"},
		"index and manifest in one": {raw: `{"config":{},"manifests":[]}`, told: oci, refused: "both"},
		"schema 1":                  {raw: `{"schemaVersion":1}`, digest: wrong, refused: "newer client"},
		"an error with status 200":  {raw: `{"errors":[]}`, told: "application/json", refused: "no manifest"},
		"a list that fills memory":  {raw: `{"layers":[` + strings.Repeat("0,", 200_000) + `0]}`, told: oci, refused: "too large"},
		"a web page":                {raw: `<html>`, told: oci, refused: "no JSON"},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := parseManifest(c.reference, http.Header{"Content-Type": {c.told}, digestHeader: {c.digest}}, []byte(c.raw))
			if m.MediaType != c.want || (err != nil) != (c.refused != "") || err != nil && !strings.Contains(err.Error(), c.refused) {
				t.Errorf("type %q, error %v; want %q, %q", m.MediaType, err, c.want, c.refused)
			}
		})
	}
}

// FuzzParseManifest: no header makes it accept content that has another digest than the requested one.
func FuzzParseManifest(f *testing.F) {
	const raw = `{"schemaVersion":2,"manifests":[]}`
	f.Add("v1", "application/json", "", []byte(raw))
	f.Add(digest.FromString(raw).String(), "", "sha256:0", []byte(raw))
	f.Fuzz(func(t *testing.T, reference, told, header string, raw []byte) {
		m, err := parseManifest(reference, http.Header{"Content-Type": {told}, digestHeader: {header}}, raw)
		if err != nil {
			return
		}
		if !model.IsManifest(m.MediaType) || verifyDigest(m.Digest, raw) != nil || strings.Contains(reference, ":") && reference != m.Digest.String() {
			t.Errorf("%q is accepted as %s, a %q", reference, m.Digest, m.MediaType)
		}
	})
}

// TestRefusalStands: asking again with GET turns no refusal into a permission, or into a registry that is down.
func TestRefusalStands(t *testing.T) {
	for name, get := range map[string]http.HandlerFunc{
		"GET is refused, too": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) },
		"GET fails":           func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"GET breaks":          func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"GET is a login page": func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<html>Log in</html>") },
	} {
		t.Run(name, func(t *testing.T) {
			isHead := func(r *http.Request) bool { return r.Method == http.MethodHead }
			repo := serve(t, registrytest.RefuseIf(http.StatusForbidden, "DENIED", "", isHead)(get))
			d := digest.FromString("private")
			_, blobErr := repo.StatBlob(wait.Context(t), d, nil)
			_, manifestErr := repo.CurrentDigest(wait.Context(t), d.String(), d)
			if !Refused(blobErr) || !Refused(manifestErr) {
				t.Errorf("blob: %v\nmanifest: %v", blobErr, manifestErr)
			}
		})
	}
}

// TestProxyCacheIsDown: a cache that has not fetched a blob yet, and cannot fetch it, has not said that it is missing.
func TestProxyCacheIsDown(t *testing.T) {
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(map[string]int{http.MethodHead: http.StatusNotFound, http.MethodGet: http.StatusBadGateway}[r.Method])
	}))
	if _, err := repo.BlobSize(wait.Context(t), digest.FromString("blob")); !Unavailable(err) {
		t.Errorf("error %v", err)
	}
}

func TestCheck(t *testing.T) {
	large, largeDesc := blobOf(smallBlob + 100)
	small, smallDesc := blobOf(100)
	sends := func(blob []byte) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
		})
	}
	onGet := func(get http.HandlerFunc, blob []byte) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				get(w, r)
			} else {
				sends(blob).ServeHTTP(w, r)
			}
		})
	}
	refuse := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
	}
	noBody := registrytest.Rewrite(func(_ *http.Request, answer *httptest.ResponseRecorder) { answer.Body.Reset() })
	refusesRanges := registrytest.RefuseIf(http.StatusRequestedRangeNotSatisfiable, "", "", func(r *http.Request) bool {
		return r.Header.Get("Range") != ""
	})
	var requests atomic.Int64
	breaksOnce := registrytest.Rewrite(func(_ *http.Request, answer *httptest.ResponseRecorder) {
		if requests.Add(1) == 1 {
			answer.Body.Reset()
		}
	})
	storage := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer storage.Close()
	for name, c := range map[string]struct {
		registry http.Handler
		desc     ocispec.Descriptor
		want     error
	}{
		"large":                     {sends(large), largeDesc, nil},
		"small":                     {sends(small), smallDesc, nil},
		"a connection breaks once":  {breaksOnce(sends(large)), largeDesc, nil},
		"no ranges and no lengths":  {registrytest.Chunked(registrytest.NoRanges(sends(large))), largeDesc, nil},
		"ranges are refused":        {refusesRanges(sends(large)), largeDesc, nil},
		"cut short":                 {sends(large[:1000]), largeDesc, ErrDamaged},
		"cut short, without ranges": {registrytest.NoRanges(sends(large[:1000])), largeDesc, ErrDamaged},
		"too long":                  {sends(append(large, 0)), largeDesc, ErrDamaged},
		"small, with other bytes":   {sends(large[1:101]), smallDesc, ErrDamaged},
		"only listed":               {noBody(sends(large)), largeDesc, ErrDamaged},
		"small and only listed":     {noBody(sends(small)), smallDesc, ErrDamaged},
		"not in the storage":        {onGet(http.NotFound, large), largeDesc, errdef.ErrNotFound},
		"no right to read":          {onGet(refuse(http.StatusForbidden), large), largeDesc, ErrUnread},
		"no right, and cut short":   {onGet(refuse(http.StatusForbidden), small), largeDesc, ErrDamaged},
		"storage out of reach":      {onGet(http.RedirectHandler(storage.URL, http.StatusFound).ServeHTTP, large), largeDesc, ErrUnread},
	} {
		t.Run(name, func(t *testing.T) {
			if err := serve(t, c.registry).Check(wait.Context(t), c.desc); !errors.Is(err, c.want) {
				t.Errorf("error %v, want %v", err, c.want)
			}
		})
	}
	if err := serve(t, onGet(refuse(http.StatusBadGateway), large)).Check(wait.Context(t), largeDesc); !Unavailable(err) {
		t.Errorf("a registry that fails: %v", err)
	}
}

func TestNextLocation(t *testing.T) {
	for _, c := range []struct{ registry, location, want string }{
		{"http://r:5000", "/v2/u?a=b", "http://r:5000/v2/u?a=b"},
		{"http://r:5000", "http://r/v2/u", "http://r:5000/v2/u"},
		{"http://r:5000", "http://R:80/v2/u", "http://r:5000/v2/u"},
		{"https://r:8443", "https://r/v2/u", "https://r:8443/v2/u"},
		{"https://r:8443", "http://r:5000/v2/u", "https://r:8443/v2/u"},
		{"https://r", "https://r:443/v2/u", "https://r/v2/u"},
		{"https://r:443", "https://r/v2/u", "https://r:443/v2/u"},
		{"https://r", "https://r:5000/v2/u", ""},
		{"https://r", "https://other/v2/u", ""},
		{"https://r", "https://r@other/v2/u", ""},
	} {
		base, _ := url.Parse(c.registry)
		repo, err := Open(base.Host+"/m", Config{PlainHTTP: base.Scheme == "http"})
		if err != nil {
			t.Fatal(err)
		}
		got, err := repo.nextLocation(&http.Response{Header: http.Header{"Location": {c.location}}, Request: &http.Request{URL: base}}, "")
		if (err != nil) != (c.want == "") || err == nil && got != c.want {
			t.Errorf("%s at %s: %q, %v; want %q", c.location, c.registry, got, err, c.want)
		}
	}
}

// TestAnswerIsNotSilence: if a server has answered, the error says what is wrong with that answer.
func TestAnswerIsNotSilence(t *testing.T) {
	_, desc := blobOf(1000)
	resolve := func(r *Repository) error { _, err := r.Resolve(wait.Context(t), "v1"); return err }
	upload := func(r *Repository) error { _, err := r.OpenUpload(wait.Context(t)); return err }
	read := func(r *Repository) error { _, err := content.FetchAll(wait.Context(t), r, desc); return err }
	list := func(r *Repository) error { _, err := r.ListTags(wait.Context(t)); return err }
	size := func(r *Repository) error { _, err := r.BlobSize(wait.Context(t), desc.Digest); return err }
	webPage := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<html>Log in</html>") }
	storageSays := func(status int) http.HandlerFunc {
		return registrytest.SignedStorage(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })).ServeHTTP
	}
	for name, c := range map[string]struct {
		answer http.HandlerFunc
		ask    func(*Repository) error
		want   string
	}{
		"a web page as a manifest": {webPage, resolve, "a web page came instead"},
		"a web page as tags":       {webPage, list, "its answer cannot be used"},
		"an upload without a place": {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) },
			upload, "does not say where"},
		"an upload at another place": {func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Location", "http://registry.invalid/u") },
			upload, "Host header"},
		"redirects in a circle": {func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, r.URL.Path, http.StatusFound) },
			resolve, "redirects"},
		"a blob without its bytes": {func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "1000") },
			read, "first delete it in the registry's storage"},
		"a blob without a size":   {registrytest.Chunked(http.HandlerFunc(webPage)).ServeHTTP, size, "does not tell its size"},
		"the storage refuses":     {storageSays(http.StatusForbidden), read, "which refuses the request"},
		"the storage has lost it": {storageSays(http.StatusNotFound), read, "its storage has lost it"},
		"no HTTP": {func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			io.WriteString(conn, "SSH-2.0\r\n")
			conn.Close()
		}, resolve, "its answer cannot be used"},
	} {
		t.Run(name, func(t *testing.T) {
			err := c.ask(serve(t, c.answer))
			if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "no answer") || strings.Contains(text, "secret") {
				t.Errorf("error %v, want %q", err, c.want)
			}
		})
	}
}

// TestRefusedConnections: a server that refuses TLS has answered.
func TestRefusedConnections(t *testing.T) {
	host := tlstest.Serve(t, &tls.Config{MaxVersion: tls.VersionTLS12}, nil)
	wantText(t, "an old server", lookUp(t, host, Config{TLS: &tls.Config{MinVersion: tls.VersionTLS13}}), "refuses the TLS connection")
	silent := &url.Error{Op: "Get", Err: &net.OpError{Op: "dial", Err: errors.New("no route to host")}}
	if got := ConnectionAdvice(silent, Help{}); !strings.HasPrefix(got, "no answer") {
		t.Errorf("without a connection: %q", got)
	}
}
