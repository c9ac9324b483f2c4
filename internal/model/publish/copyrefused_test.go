package publish_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestUnreadSignaturesStay: a tag that cannot be read is written only if the target does not list it.
func TestUnreadSignaturesStay(t *testing.T) {
	t.Parallel()
	from := newRegistry(t).open("models/m")
	image := packTree(t, from, "v1", map[string][]byte{"a.txt": []byte("a")}).Image.Index
	signByTag(t, from, image, "ours")
	for _, status := range []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden} {
		var readable atomic.Bool
		to := withRule(t, registrytest.RefuseIf(status, "DENIED", "", func(r *http.Request) bool {
			return !readable.Load() && r.Method != http.MethodPut && strings.HasSuffix(r.URL.Path, ".sig")
		}))
		var said string
		cfg := publish.CopyConfig{From: from, To: to, Tag: "v1", Warn: func(s string) { said += s }}
		mustCopy(t, cfg)
		readable.Store(true)
		checkSigners(t, to, image, "ours")

		signByTag(t, to, image, "theirs")
		readable.Store(false)
		cfg.ToTag = "v2"
		checkLosesSignatures(t, cfg)
		cfg.AllowLostSignatures = true
		mustCopy(t, cfg)
		_, err := publish.CopySignatures(wait.Context(t), from, to, image.Digest)
		if err == nil || !strings.Contains(said, "may lack signatures") {
			t.Errorf("%d: the error is %v, and the warning %q", status, err, said)
		}
		readable.Store(true)
		checkSigners(t, to, image, "theirs")
	}
}

func TestCopyWithShortTagList(t *testing.T) {
	t.Parallel()
	east := newRegistry(t)
	from, to, image := copiedModel(t, east, newRegistry(t))
	east.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		lists := strings.HasSuffix(r.URL.Path, "/tags/list")
		if lists {
			w.Write([]byte(`{"tags":["v1"]}`))
		}
		return lists
	})
	resolved, err := model.Resolve(wait.Context(t), from, "v1")
	if err != nil {
		t.Fatal(err)
	}
	platform := resolved.Manifest
	signByTag(t, from, platform, "a")
	mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
	checkSigners(t, to, platform, "a")

	m := ociManifest(pushBlob(t, from, ocispec.MediaTypeImageConfig, []byte("{}")), nil)
	for _, suffix := range []string{".att", ".sbom"} {
		tag := sigformat.ListTag(image.Digest) + suffix
		if err := from.Tag(wait.Context(t), pushManifest(t, from, m.MediaType, m), tag); err != nil {
			t.Fatal(err)
		}
		mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
		if _, err := to.Resolve(wait.Context(t), tag); err != nil {
			t.Error(err)
		}
	}
}
