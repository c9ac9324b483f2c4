package publish_test

import (
	"net/http"
	"path"
	"slices"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// A new image without signatures appears with the last request, which saves a round trip.
func TestTagWritesTheIndexOfACopy(t *testing.T) {
	east, west := newServer(t, nil), newServer(t, nil)
	from, to := east.open("team/m"), west.open("team/m")
	tree := map[string][]byte{"weights.bin": []byte("weights")}
	index := packTree(t, from, "v1", tree).Image.Index.Digest
	var mu sync.Mutex
	var written []string
	west.set(func(r *http.Request) registryserver.Fault {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPut {
			written = append(written, path.Base(r.URL.Path))
		}
		return registryserver.Fault{}
	})
	mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
	checkPulled(t, to, index.String(), tree)
	mu.Lock()
	defer mu.Unlock()
	if slices.Contains(written, index.String()) || written[len(written)-1] != "v1" {
		t.Errorf("the copy has written %v", written)
	}
}
