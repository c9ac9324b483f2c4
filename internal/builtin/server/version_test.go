package server

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// sign attaches a referrer to an image, and tags it as cosign does.
func sign(t *testing.T, repo *registry.Repository, image ocispec.Descriptor) ocispec.Descriptor {
	t.Helper()
	signature, err := oras.PackManifest(wait.Context(t), repo, oras.PackManifestVersion1_1,
		"application/vnd.example.signature", oras.PackManifestOptions{Subject: &image})
	must(t, err)
	must(t, repo.Tag(wait.Context(t), signature, "sha256-"+image.Digest.Encoded()+".sig"))
	return signature
}

// TestLoginReachesOnlyItsVersion: whatever the login for v2 writes, v1 keeps its data and its signature.
func TestLoginReachesOnlyItsVersion(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first, second := f.push("a", "v1", 1).Image.Index, f.push("a", "v2", 2).Image.Index
	signature := sign(t, f.open("hub", "a/model"), first)
	raw, err := io.ReadAll(fetch(t, f.open("hub", "a/model"), second.Digest))
	must(t, err)
	for _, c := range []struct {
		who, tag string
		allowed  bool
	}{
		{"a@v2", "v2", true},
		{"a@v2", "v2" + model.ModelPackSuffix, true},
		{"a@v2", second.Digest.String(), true},
		{"a@v2", "sha256-" + second.Digest.Encoded() + ".sig", true},
		{"a@v2", "v1", false},
		{"a@v2", "v1" + model.ModelPackSuffix, false},
		{"a@v2", "v2.1", false},
		{"a@v2", "V2", false},
		{"a@v2", "sha256-" + first.Digest.Encoded(), false},
		{"a@v2", "sha256-" + first.Digest.Encoded() + ".sig", false},
		{"a@v2", "sha256-" + first.Digest.Encoded() + ".att", false},
		{"a@v2", "sha256-" + signature.Digest.Encoded() + ".sig", false},
		{"a@v2", builtin.RecordTag("a/v2/record"), false},
	} {
		err := f.open(c.who, "a/model").PushReference(wait.Context(t), second, bytes.NewReader(raw), c.tag)
		if c.allowed && err != nil || !c.allowed && registry.StatusOf(err) != http.StatusForbidden {
			t.Errorf("%s writes %s: %v", c.who, c.tag, err)
		}
	}
	for _, c := range []struct {
		method, path string
		want         int
	}{
		{"PUT", "_shoal/reservations/v1?bytes=1", 403},
		{"DELETE", "_shoal/reservations/v1", 403},
		{"DELETE", "manifests/v2", 403},
		{"DELETE", "manifests/" + first.Digest.String(), 403},
		{"GET", "manifests/v1", 200}, // to find the layers that need not be sent
		{"PUT", "_shoal/reservations/v2?bytes=1", 204},
		{"DELETE", "_shoal/reservations/v2", 204},
	} {
		if got := f.send("a@v2", c.method, "/v2/a/model/"+c.path, ""); got != c.want {
			t.Errorf("%s %s: status %d, want %d", c.method, c.path, got, c.want)
		}
	}
	f.wantShards(2)
	f.wantManifest(signature, true)
	f.isComplete("a/model", "v1")
}

// TestUploadOfSignedImage: the signatures of an image belong to its version. A second version may have the same image.
func TestUploadOfSignedImage(t *testing.T) {
	t.Parallel()
	source, f := newFixture(t), newFixture(t)
	from := source.open("hub", "a/model")
	signature := sign(t, from, source.push("a", "v1", 1).Image.Index)
	for _, version := range []string{"v1", "v2"} {
		to := f.open("a@"+version, "a/model")
		_, err := publish.Copy(wait.Context(t), publish.CopyConfig{From: from, To: to, Tag: "v1", ToTag: version})
		must(t, err)
	}
	f.wantShards(1)
	f.wantManifest(signature, true)
	if images, err := f.as("hub").Images(wait.Context(t)); !slices.Equal(images, []string{"a/model:v1", "a/model:v2"}) {
		t.Errorf("the registry lists %q: %v", images, err)
	}
}

// TestSameFilesInTwoVersions: a login may write an image that another version has, too.
func TestSameFilesInTwoVersions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, version := range []string{"v1", "v2"} {
		if f.push("a", version, 1).ModelPack.Digest == "" {
			t.Errorf("%s has no ModelPack manifest", version)
		}
	}
	f.wantShards(1)
}
