package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestSigningLoginOnlyAddsSignatures(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	own, other := f.push("a", "v1", 1).Image.Index, f.push("a", "v2", 2).Image.Index
	who := "a@" + sigformat.Tag(own.Digest)
	repo := f.open(who, "a/model")
	for range 2 {
		key := signaturetest.NewKey(t)
		key.Sign(t, repo, own.Digest)
		key.SignLegacy(t, repo, own.Digest)
	}
	for _, tag := range []string{
		"v1", "v1-modelpack", "v3", sigformat.Tag(other.Digest), sigformat.ListTag(other.Digest),
		sigformat.Tag(own.Digest), sigformat.ListTag(own.Digest), // they would lose their signatures
	} {
		if err := repo.Tag(wait.Context(t), other, tag); registry.StatusOf(err) != http.StatusForbidden {
			t.Errorf("writing %s: %v", tag, err)
		}
	}
	for _, path := range []string{
		"manifests/v1", "manifests/" + own.Digest.String(), "manifests/" + sigformat.Tag(own.Digest),
		"_shoal/reservations/v1",
	} {
		if got := f.send(who, "DELETE", "/v2/a/model/"+path, ""); got != http.StatusForbidden {
			t.Errorf("DELETE %s: status %d", path, got)
		}
	}
	for _, tag := range []string{sigformat.Tag(own.Digest), sigformat.ListTag(own.Digest)} {
		list, err := repo.GetManifest(wait.Context(t), tag)
		if err != nil {
			t.Fatal(err)
		}
		for _, field := range []string{`"size":`, `"mediaType":"`, `"annotations":{"`} {
			spoiled := strings.ReplaceAll(string(list.Content), field, field+"1")
			if got := f.send(who, "PUT", "/v2/a/model/manifests/"+tag, spoiled); got != http.StatusForbidden {
				t.Errorf("changing %s in %s: status %d", field, tag, got)
			}
		}
		if got := f.send("hub", "PUT", "/v2/a/model/manifests/"+tag, "{}"); got != http.StatusForbidden {
			t.Errorf("the hub writes an outdated %s: status %d", tag, got)
		}
	}
	f.isComplete("a/model", "v1")
}

// The hub copies late signatures out of one registry and into another one, which collects garbage all the time.
func TestSignaturesLiveAsLongAsTheirImage(t *testing.T) {
	t.Parallel()
	source, f, key := newFixture(t), newFixture(t), signaturetest.NewKey(t)
	from, d := source.open("hub", "a/model"), source.push("a", "v1", 1).Image.Index.Digest
	f.push("a", "v1", 1)
	key.Sign(t, from, d)
	key.SignLegacy(t, from, d)
	f.before.Store(new(func(*http.Request) {
		f.server.Load().noteGarbage()
		f.server.Load().collectIfDue(t.Context())
	}))
	if n, err := publish.CopySignatures(wait.Context(t), from, f.open("hub", "a/model"), d); n != 2 || err != nil {
		t.Fatalf("copied %d: %v", n, err)
	}
	f.before.Store(nil)
	f.collect()
	e, err := signature.Gather(wait.Context(t), f.open("mirror", "a/model"), d, nil)
	if err != nil || len(e.Bundles) != 1 || len(e.Legacy) != 1 {
		t.Errorf("a mirror finds %d and %d signatures: %v", len(e.Bundles), len(e.Legacy), err)
	}
	f.untag("a/model", "v1")
	if f.collect(); f.stored() != 0 {
		t.Errorf("%d bytes outlast the image", f.stored())
	}
}
