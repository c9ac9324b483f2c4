package peer

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/client"
)

// TestOnlyExplicitAnswersDelete: an unused model stays unless a tracker says that the cluster has no such model.
func TestOnlyExplicitAnswersDelete(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		status  int
		body    string
		deleted bool
	}{
		{"no such route", 404, "404 page not found\n", false},
		{"proxy", 404, `{"error":"not found"}`, false},
		{"empty object", 200, `{}`, false},
		{"no desired set", 204, ``, false},
		{"the tracker", 404, `{"error":"any words","reason":"NoModel"}`, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			r.setModels(map[string]*model.Image{"v1": r.Push("v1", peertest.SmallFiles(1))})
			web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(tc.status)
				io.WriteString(w, tc.body)
			}))
			t.Cleanup(web.Close)
			other, err := client.New(client.Config{URL: web.URL})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(other.Close)
			n := r.newNode()
			n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
			if err := n.ReleaseVolume("/pods/1"); err != nil {
				t.Fatal(err)
			}
			wait.Until(t, func() error {
				if len(n.store.Models()[0].Owners) > 0 {
					return errors.New("the model is still pinned")
				}
				return nil
			})

			now, unused := time.Now(), n.unusedModels()
			unused.Tracker = other
			for range 5 {
				now = now.Add(2 * room.NextQuestion)
				_ = unused.RemoveDeleted(wait.Context(t), now) // most of the answers are errors
			}
			if deleted := len(n.store.Models()) == 0; deleted != tc.deleted {
				t.Errorf("deleted: %t, want %t", deleted, tc.deleted)
			}
		})
	}
}
