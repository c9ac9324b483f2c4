package publish_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestDamagedLayerNamesItsRepair(t *testing.T) {
	t.Parallel()
	reg := newRegistry(t)
	repo := reg.open("m")
	layer := packTree(t, repo, "v1", map[string][]byte{"w.bin": bytesOf(1, 10_000)}).Image.Layers[0]
	damaging := registrytest.Rewrite(func(r *http.Request, answer *httptest.ResponseRecorder) {
		if strings.HasSuffix(r.URL.Path, layer.Digest.String()) && int64(answer.Body.Len()) == layer.Size {
			answer.Body.Bytes()[layer.Files[0].Offset] ^= 1
		}
	})(reg.app)
	reg.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		damaging.ServeHTTP(w, r)
		return true
	})
	_, pulled := publish.Pull(wait.Context(t), repo, "v1", t.TempDir(), publish.PullConfig{})
	_, copied := publish.CopyToLayout(wait.Context(t), publish.CopyConfig{From: repo, Tag: "v1"}, ocilayout.Location{Path: t.TempDir()})
	for _, err := range []error{pulled, copied} {
		if err == nil || !strings.Contains(err.Error(), registry.RepairAdvice(layer.Digest)) {
			t.Error(err)
		}
	}
}
