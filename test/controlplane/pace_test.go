package controlplane

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestSlowestStage: bucket and registries hold a model back in turn, and shoal explain names each of them.
func TestSlowestStage(t *testing.T) {
	s := newSurroundings(t)
	s.put(folder, modelFiles(1, 1<<20))
	holdUploads := func(host string) chan struct{} {
		gate := make(chan struct{})
		s.fail(host, func(r *http.Request) (f registryserver.Fault) {
			if strings.Contains(r.URL.Path, "/blobs/uploads/") && r.ContentLength > 1<<20 {
				select {
				case <-gate:
				case <-t.Context().Done():
				}
			}
			return f
		})
		return gate
	}
	gates := map[string]chan struct{}{"Source": make(chan struct{}), "Upload": holdUploads(hangzhou), "Copy": holdUploads(beijing)}
	s.failOSS(func(*http.Request) (f osstest.Fault) {
		f.At, f.Wait = 768<<10, gates["Source"]
		return f
	})
	s.start()
	s.server.create(t, theSample(t, sampleName))
	user, changes := commands{s.server, s.binary}, 0
	for _, want := range []string{"Source", "Upload", "Copy"} {
		wait.Until(t, func() error {
			changes++ // while no byte moves, only a new generation makes the hub write the status
			patch := fmt.Appendf(nil, `{"spec":{"deletionPolicy":%q}}`, []string{"Retain", "Delete"}[changes%2])
			must(s.server.distributions().Patch(within(t), sampleName, types.MergePatchType, patch, metav1.PatchOptions{}))(t)
			var got struct{ Pace struct{ Stage string } }
			out, stderr, _ := user.run(t, "", "explain", sampleName, "--json")
			if json.Unmarshal([]byte(out), &got) != nil || got.Pace.Stage != want {
				return fmt.Errorf("want the stage %s: %s%s", want, out, stderr)
			}
			return nil
		})
		close(gates[want])
	}
}
