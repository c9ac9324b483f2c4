package hub

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestNextPodContinuesInBuiltIn: the built-in registry keeps an upload for the hub's next Pod. That
// Pod does not count the result as computed from the source, so it signs nothing unchecked.
func TestNextPodContinuesInBuiltIn(t *testing.T) {
	t.Run("saved at the end", func(t *testing.T) { continueInBuiltIn(t, 2) })
	t.Run("saved earlier, as on a lost node", func(t *testing.T) { continueInBuiltIn(t, 1) })
}

// continueInBuiltIn ends a packing after two chunks, of which savedChunks are in the ConfigMap.
func continueInBuiltIn(t *testing.T, savedChunks int64) {
	const size, chunk = 20 << 20, 8 << 20
	files := t.TempDir()
	must(t, os.WriteFile(filepath.Join(files, "weights.bin"), make([]byte, size), 0o644))
	source, err := folder.Open(files, folder.Config{})
	must(t, err)

	md, scheme := &v1alpha1.ModelDistribution{}, runtime.NewScheme()
	md.Namespace, md.Name, md.UID = "prod", "m", "uid"
	must(t, errors.Join(corev1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)))
	api := fake.NewClientBuilder().WithScheme(scheme).WithObjects(md).Build()

	newPod := func() *packing.StateKeeper {
		return &packing.StateKeeper{Client: api, APIServer: api, Namespace: "shoal", Dir: t.TempDir()}
	}
	first, next := newPod(), newPod()

	ctx := wait.Context(t)
	untilStopped, stop := context.WithCancel(ctx)
	defer stop()
	var chunks atomic.Int64
	repo, err := startBuiltIn(t, func(r *http.Request) {
		if r.Method != http.MethodPatch {
			return
		}
		sent := chunks.Add(1) - 1
		if sent == savedChunks {
			if err := first.Save(ctx, true); err != nil {
				t.Error(err)
			}
		}
		if sent == 2 {
			stop()
			panic(http.ErrAbortHandler)
		}
	}).Open("prod/m", registry.Config{})
	must(t, err)
	t.Cleanup(repo.Close)
	pack := func(ctx context.Context, pod *packing.StateKeeper) (*publish.PackResult, error) {
		must(t, pod.Restore(ctx))
		return publish.Pack(ctx, publish.PackConfig{
			Source: source, Target: repo, Tag: "v1", StateDir: filepath.Join(pod.Dir, "uid"),
		})
	}

	if _, err := pack(untilStopped, first); !errors.Is(err, context.Canceled) {
		t.Fatalf("the first Pod ended with %v", err)
	}
	result, err := pack(ctx, next)
	must(t, err)
	if result.BytesRead > size-savedChunks*chunk+1<<20 || result.HashedAll {
		t.Errorf("the next Pod has read %d bytes, and HashedAll is %t", result.BytesRead, result.HashedAll)
	}
}
