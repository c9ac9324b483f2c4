package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRepairedBlobStays: a blob that replaces a lost one is new, but an unlisted image may have it.
func TestRepairedBlobStays(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	must(t, u.plainDriver().Delete(t.Context(), layout{}.blobFolder(digest.FromString("two"))))
	u.hide("/tags/v2/", "/_layers/")
	u.hub().push("a/model", "v3", imageOf("two"))
	must(t, u.hub().untag("a/model", "v3"))
	u.collect()
	u.wantV2()
}

// TestDamagedRecords: a record that cannot be read proves nothing.
func TestDamagedRecords(t *testing.T) {
	t.Parallel()
	for _, folder := range []string{blobsDir, repositoriesDir} {
		f := newBucketFixture(t)
		image := f.hub().push("a/model", "v1", imageOf("one"))
		for _, key := range f.store.Keys("shoal" + folder) {
			if strings.HasSuffix(key, "/record") {
				f.store.Put(key, "{")
			}
		}
		f.hide("/tags/", "/_layers/")
		f.collect()
		must(t, f.hub().read("a/model", image))
		if folder == repositoriesDir {
			wantError(t, f.hub().reserve("a/model", "v2"), "a/model/_shoal/record is damaged", "shoal/owner")
		}
	}
}

// TestBadRecordStaysLocal: none is written, and one repository's does not keep the registry from starting.
func TestBadRecordStaysLocal(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	wantError(t, f.server.Load().layout.rememberTag(t.Context(), "a/model", "a:b"), "is no tag")
	must(t, f.hub().reserve("a/model", "v1"))
	f.store.Put("shoal"+layout{}.in("a/model", "_shoal/record"), "{")
	f.restart()
	must(t, f.hub().read("b/model", f.hub().push("b/model", "v1", imageOf("one"))))
}

// TestUnlistedParts: an upload outlasts a start during which the store does not list its parts.
func TestUnlistedParts(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	repo, location := f.beginUpload()
	f.refuse(func(r *http.Request) bool {
		if r.URL.Query().Has("uploads") {
			r.URL.RawQuery = "uploads&prefix=nothing"
		}
		return false
	})
	f.hide("/reservations/")
	f.restart()
	f.collect()
	f.store.Before.Store(nil)
	must(t, repo.CommitUpload(wait.Context(t), location, zeros(shard), shard))
}

// TestRepairedLinkStays: the same if the link was lost, too. The hub has read the tag at some time.
func TestRepairedLinkStays(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	must(t, u.plainDriver().Delete(t.Context(), layout{}.link("a/model", layersDir, digest.FromString("two"))))
	u.hide("/tags/v2/")
	must(t, u.hub().call("HEAD", "a/model/manifests/v2"))
	u.hub().push("a/model", "v3", imageOf("two"))
	u.restart()
	must(t, u.hub().untag("a/model", "v3"))
	u.collect()
	u.wantV2()
}

// TestUploadAcrossUpgrade: a reservation of release 0.4.0 has to be listed only once.
func TestUploadAcrossUpgrade(t *testing.T) {
	t.Parallel()
	f, image := newBucketFixture(t), imageOf("one")
	must(t, f.rollBack().reserve("a/model", "v1"))
	f.restart()
	must(t, f.hub().sendChildren("a/model", "", image))
	f.hide("/reservations/")
	f.restart()
	f.collect()
	must(t, f.hub().read("a/model", image.children[0]))
}

// TestLeftoversHoldNothing: neither a stray file nor the damaged signature of a deleted image keeps data.
func TestLeftoversHoldNothing(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	_, signature := signatureOf(u.v1)
	must(t, u.plainDriver().Delete(t.Context(), layout{}.blob(signature.Digest)))
	u.store.Put("shoal"+layout{}.link("a/model", layersDir, digest.FromString("one"))+"/link.1.tmp", "")
	must(t, u.hub().untag("a/model", "v2"))
	u.freeKept()
	u.wantShards(0)
}

// TestMissingNeedsAnAnswer: a failed look-up and a short list do not make an image unknown.
func TestMissingNeedsAnAnswer(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	f.hub().push("a/model", "v1", imageOf("one"))
	f.hide("/blobs/")
	for _, status := range []int{http.StatusForbidden, http.StatusNotFound} {
		f.store.Before.Store(new(func(r *http.Request) int {
			if r.Method == http.MethodHead {
				return status
			}
			return 0
		}))
		wantError(t, f.hub().call("HEAD", "a/model/manifests/v1"), "500")
	}
}
