package relay

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const gated = "Acme/Gated"

func testFiles() map[string][]byte {
	weights := make([]byte, 600_001)
	_, _ = rand.NewChaCha8([32]byte{}).Read(weights) // never fails
	return map[string][]byte{"model.bin": weights, "sub/config.json": []byte("{}"), "empty": nil}
}

// draftOf returns the draft of a gated model, which a hub with these faults has.
func draftOf(t *testing.T, kind string, fault func(*http.Request) faults.Fault) (*modelhubtest.Server, *Draft, error) {
	t.Helper()
	return draftAt(t, kind, modelhubtest.Config{Faults: fault})
}

func draftAt(t *testing.T, kind string, server modelhubtest.Config) (*modelhubtest.Server, *Draft, error) {
	t.Helper()
	hub := modelhubtest.Start(server)
	t.Cleanup(hub.Close)
	hub.Commit(gated, testFiles())
	hub.Restrict(gated, modelhubtest.Gated)
	cfg := modelhub.Config{Model: gated, Endpoint: hub.HuggingFace, Token: modelhubtest.Token, Options: remote.Options{Retry: retry.Policy{Tries: 1}}}
	open := modelhub.HuggingFace
	if kind == "ModelScope" {
		open, cfg.Endpoint = modelhub.ModelScope, hub.ModelScope
	}
	source, err := open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(source.Close)
	files, err := source.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	d, err := NewDraft(t.Context(), "a", source, files)
	return hub, d, err
}

// TestDraftsOfOtherServers: any hash gives the same draft. A file without one gives none.
func TestDraftsOfOtherServers(t *testing.T) {
	_, want, err := draftOf(t, "Hugging Face", nil)
	if err != nil {
		t.Fatal(err)
	}
	for server, suits := range map[string]bool{"Xet V2": true, "CSGHub": true, "no tree": true, "SHA-1 as oid": true, "no hashes": false} {
		_, got, err := draftAt(t, "Hugging Face", modelhubtest.Config{Habits: modelhubtest.OtherServers()[server]})
		if _, isUnsuited := errors.AsType[Unsuited](err); isUnsuited == suits || suits && (err != nil || got.Digest != want.Digest) {
			t.Errorf("%s: %+v, %v", server, got, err)
		}
	}
}

// ask sends a request as a role, or without a certificate.
func ask(r *Relay, role, path, ranges string) *httptest.ResponseRecorder {
	req := httptest.NewRequest(http.MethodGet, Path+path, http.NoBody)
	if role != "" {
		who := &x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "shoal", Path: "/" + role}}}
		req.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{who}}}
	}
	if ranges != "" {
		req.Header.Set("Range", ranges)
	}
	w := httptest.NewRecorder()
	r.ServeHTTP(w, req)
	return w
}

func mustOffer(t *testing.T, r *Relay, owner string, d *Draft) {
	t.Helper()
	if err := r.Offer(owner, d); err != nil {
		t.Fatal(err)
	}
}

func blobPath(id string, content []byte) string {
	return id + "/files/blobs/" + digest.FromBytes(content).String()
}

func TestRelayPassesRanges(t *testing.T) {
	for _, kind := range []string{"Hugging Face", "ModelScope"} {
		t.Run(kind, func(t *testing.T) {
			hub, d, err := draftOf(t, kind, nil)
			if err != nil {
				t.Fatal(err)
			}
			var r Relay
			mustOffer(t, &r, "a", d)
			if got := ask(&r, "mirror", "a/files/manifests/"+d.Digest.String(), ""); digest.FromBytes(got.Body.Bytes()) != d.Digest {
				t.Errorf("the manifest: %d %s", got.Code, got.Body)
			}
			weights, before := testFiles()["model.bin"], hub.Sent("model.bin")
			for _, part := range [][2]int{{0, 1}, {1, 300_000}, {300_000, 600_000}, {600_000, 600_001}} {
				got := ask(&r, "mirror", blobPath("a", weights), fmt.Sprintf("bytes=%d-%d", part[0], part[1]-1))
				if got.Code != http.StatusPartialContent || !bytes.Equal(got.Body.Bytes(), weights[part[0]:part[1]]) {
					t.Errorf("%v: status %d, %d bytes", part, got.Code, got.Body.Len())
				}
			}
			if sent := hub.Sent("model.bin") - before; sent != int64(len(weights)) || r.Traffic("a").Bytes != sent {
				t.Errorf("the source has sent %d bytes, and the relay %d", sent, r.Traffic("a").Bytes)
			}
			for name, content := range testFiles() {
				if got := ask(&r, "mirror", blobPath("a", content), ""); got.Code != http.StatusOK || !bytes.Equal(got.Body.Bytes(), content) {
					t.Errorf("%s: status %d, %.100q", name, got.Code, got.Body)
				}
			}
		})
	}
}

func TestRelayRefuses(t *testing.T) {
	hub, d, err := draftOf(t, "Hugging Face", nil)
	if err != nil {
		t.Fatal(err)
	}
	var r Relay
	weights := testFiles()["model.bin"]
	refuses := func(what, role, path, ranges string, want int) {
		t.Helper()
		if got := ask(&r, role, path, ranges); got.Code != want || strings.Contains(got.Body.String(), modelhubtest.Token) {
			t.Errorf("%s: status %d, want %d: %.200q", what, got.Code, want, got.Body)
		}
	}
	mustOffer(t, &r, "a", d)
	refuses("no certificate", "", blobPath("a", weights), "", http.StatusForbidden)
	refuses("a node", "node/n1", blobPath("a", weights), "", http.StatusForbidden)
	refuses("another commit", "mirror", blobPath("b", weights), "", http.StatusServiceUnavailable)
	refuses("another file", "mirror", blobPath("a", []byte("other")), "", http.StatusServiceUnavailable)
	refuses("a tag", "mirror", "a/files/manifests/v1", "", http.StatusServiceUnavailable)
	refuses("beyond the end", "mirror", blobPath("a", weights), "bytes=600001-", http.StatusRequestedRangeNotSatisfiable)
	hub.Restrict(gated, modelhubtest.Refused)
	hub.Expire()
	refuses("a revoked token", "mirror", blobPath("a", weights), "", http.StatusBadGateway)
	r.Withdraw("a")
	refuses("withdrawn", "mirror", blobPath("a", weights), "", http.StatusServiceUnavailable)
}

func TestSourcesWithoutDraft(t *testing.T) {
	_, _, err := draftOf(t, "Hugging Face", func(r *http.Request) faults.Fault {
		r.Header.Del("Range")
		return faults.Fault{}
	})
	if _, ok := errors.AsType[Unsuited](err); !ok {
		t.Errorf("without ranges: %v", err)
	}
	_, _, err = draftOf(t, "Hugging Face", func(r *http.Request) faults.Fault {
		return faults.Fault{Flip: strings.Contains(r.URL.Path, "resolve-cache")}
	})
	if wrong, ok := errors.AsType[*publish.ChecksumError](err); !ok || wrong.Path != "sub/config.json" {
		t.Errorf("a wrong byte in a small file: %v", err)
	}
}

func TestCheckFiles(t *testing.T) {
	large := model.File{Size: minBytes, Checksum: digest.FromString("a").String()}
	for want, files := range map[string][]model.File{
		"<nil>":           {large, {Size: maxUnhashed}},
		"smaller than":    {{Size: minBytes - 1, Checksum: large.Checksum}},
		"lists no sha256": {large, {Size: maxUnhashed + 1}},
		"more than 1024":  append(make([]model.File, 1024), large),
	} {
		if got := fmt.Sprint(CheckFiles(files)); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestMemoryOfDrafts(t *testing.T) {
	for kept, want := range map[int64]int{0: 256, maxUnhashed: 15} {
		var r Relay
		d, count := &Draft{memory: draftMemory + kept}, 0
		for r.Offer(fmt.Sprint(count), d) == nil {
			count++
		}
		if count != want || r.IsFull("0") || !errors.Is(r.Offer("new", d), ErrFull) {
			t.Errorf("%d drafts with %d bytes fit, want %d", count, kept, want)
		}
		r.Withdraw("0")
		mustOffer(t, &r, "new", d)
	}
}

// TestSmallFilesWithoutRanges: ModelScope ignores ranges outside its storage, and sends such a file only once.
func TestSmallFilesWithoutRanges(t *testing.T) {
	hub, d, err := draftOf(t, "ModelScope", func(r *http.Request) faults.Fault {
		if strings.HasSuffix(r.URL.Path, "/repo") {
			r.Header.Del("Range")
		}
		return faults.Fault{}
	})
	if err != nil {
		t.Fatal(err)
	}
	var r Relay
	mustOffer(t, &r, "a", d)
	for range 3 {
		if got := ask(&r, "mirror", blobPath("a", []byte("{}")), "bytes=1-1"); got.Body.String() != "}" {
			t.Errorf("status %d: %q", got.Code, got.Body)
		}
	}
	if sent := hub.Sent("sub/config.json"); sent != 2 {
		t.Errorf("the source has sent %d bytes of 2", sent)
	}
}

// TestNamespacesShareADraft: it goes on with another login when the first one is refused, or withdrawn.
func TestNamespacesShareADraft(t *testing.T) {
	hub, first, err := draftOf(t, "Hugging Face", nil)
	_, second, other := draftOf(t, "Hugging Face", nil)
	if err := errors.Join(err, other); err != nil {
		t.Fatal(err)
	}
	var r Relay
	mustOffer(t, &r, "first", first)
	mustOffer(t, &r, "second", second)
	weights := testFiles()["model.bin"]
	answers := func(want int) {
		t.Helper()
		if got := ask(&r, "mirror", blobPath("a", weights), ""); got.Code != want {
			t.Fatalf("status %d, want %d", got.Code, want)
		}
	}
	answers(http.StatusOK)
	if size := int64(len(weights)); hub.Sent("model.bin") < size || r.Traffic("second").Bytes != size {
		t.Errorf("the first login has read %d bytes, and the second draft counts %d", hub.Sent("model.bin"), r.Traffic("second").Bytes)
	}
	hub.Restrict(gated, modelhubtest.Refused)
	hub.Expire()
	answers(http.StatusBadGateway)
	answers(http.StatusOK)
	if !r.Traffic("first").IsRefused || r.Traffic("second").IsRefused {
		t.Error("only the first login is refused")
	}
	r.Withdraw("first")
	answers(http.StatusOK)
}
