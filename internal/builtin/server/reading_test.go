package server

import (
	"net/http"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const readsV1 = "a@read-v1"

func TestReadingLoginGetsItsImageWithSignatures(t *testing.T) {
	t.Parallel()
	f, key := newFixture(t), signaturetest.NewKey(t)
	image := f.push("a", "v1", 1).Image.Index.Digest
	key.Sign(t, f.open("hub", "a/model"), image)
	key.SignLegacy(t, f.open("hub", "a/model"), image)
	from, to := f.open(readsV1, "a/model"), newFixture(t).open("hub", "a/model")
	_, err := publish.Pull(wait.Context(t), from, "v1", filepath.Join(t.TempDir(), "model"), publish.PullConfig{})
	must(t, err)
	_, err = publish.Copy(wait.Context(t), publish.CopyConfig{From: from, Tag: "v1", To: to, ToTag: "v1", StateDir: t.TempDir()})
	must(t, err)
	for name, repo := range map[string]*registry.Repository{"the image": from, "its copy": to} {
		found, err := signature.Gather(wait.Context(t), repo, image, nil)
		if err != nil || len(found.Bundles) != 1 || len(found.Legacy) != 1 {
			t.Errorf("%s has %d and %d signatures: %v", name, len(found.Bundles), len(found.Legacy), err)
		}
	}
}

func TestReadingLoginDoesNothingElse(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	own, other := f.push("a", "v1", 1).Image, f.push("a", "v2", 2).Image
	f.push("b", "v1", 1)
	signaturetest.NewKey(t).SignLegacy(t, f.open("hub", "a/model"), other.Index.Digest)
	ownLayer, otherLayer := own.Layers[len(own.Layers)-1].Digest.String(), other.Layers[len(other.Layers)-1].Digest.String()
	if got := f.send(readsV1, "GET", "/v2/a/model/blobs/"+ownLayer, ""); got != http.StatusOK {
		t.Errorf("its own layer: status %d", got)
	}
	for _, request := range [][2]string{
		{"GET", "a/model/manifests/v2"},
		{"GET", "a/model/manifests/" + other.Index.Digest.String()},
		{"GET", "a/model/manifests/" + sigformat.Tag(other.Index.Digest)},
		{"GET", "a/model/blobs/" + otherLayer},
		{"HEAD", "a/model/blobs/" + otherLayer},
		{"GET", "a/model/tags/list"},
		{"GET", "a/model/_shoal/reservations/v1"},
		{"GET", "b/model/manifests/v1"},
		{"GET", "b/model/blobs/" + ownLayer},
		{"PUT", "a/model/manifests/v1"},
		{"PUT", "a/model/manifests/" + sigformat.Tag(own.Index.Digest)},
		{"PUT", "a/model/_shoal/reservations/v1"},
		{"POST", "a/model/blobs/uploads/"},
		{"DELETE", "a/model/manifests/v1"},
		{"DELETE", "a/model/blobs/" + ownLayer},
	} {
		if got := f.send(readsV1, request[0], "/v2/"+request[1], ""); got != http.StatusForbidden {
			t.Errorf("%s: status %d", request, got)
		}
	}
	f.isComplete("a/model", "v1")
}
