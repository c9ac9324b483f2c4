package publish_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestFindReusable checks that FindReusable predicts what Pack will reuse.
func TestFindReusable(t *testing.T) {
	t.Parallel()
	reg := newRegistry(t)
	repo := reg.open("models/planned")
	state, root := t.TempDir(), writeTree(t, goldenTree())
	reusable := func(tag string) (*publish.LayerPlan, []model.Layer) {
		t.Helper()
		dir := newDir(t, root, state)
		files, err := dir.List(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		plan, err := publish.PlanLayers(files)
		if err != nil {
			t.Fatal(err)
		}
		found, err := plan.FindReusable(wait.Context(t), repo, tag)
		if err != nil {
			t.Fatal(err)
		}
		if dir.BytesRead() != 0 {
			t.Errorf("%d bytes of the files were read", dir.BytesRead())
		}
		return plan, found
	}
	_, found := reusable("v1") // the repository does not exist yet
	for i, l := range found {
		if l.Digest != "" {
			t.Errorf("layer %d of an empty registry is %s", i, l.Digest)
		}
	}
	// A folder keeps no checksum of a file that has only just been written.
	wait.For(t, "the folder knows all checksums", func() bool {
		if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: newDir(t, root, state), Target: repo, Tag: "v1"}); err != nil {
			t.Fatal(err)
		}
		_, found := reusable("v1")
		return !slices.ContainsFunc(found, func(l model.Layer) bool { return l.Digest == "" })
	})
	if err := os.WriteFile(filepath.Join(root, "model-00001.safetensors"), bytesOf(9, 16<<20), 0o644); err != nil {
		t.Fatal(err)
	}
	plan, found := reusable("v2")
	packed, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: newDir(t, root, state), Target: repo, Tag: "v2"})
	if err != nil {
		t.Fatal(err)
	}
	reused := 0
	for i, l := range packed.Image.Layers {
		if plan.Layers[i].Size != l.Size {
			t.Errorf("layer %d has %d bytes, planned were %d", i, l.Size, plan.Layers[i].Size)
		}
		if found[i].Digest == "" {
			continue
		}
		if reused++; found[i].Digest != l.Digest {
			t.Errorf("layer %d is %s, planned was %s", i, l.Digest, found[i].Digest)
		}
	}
	if reused != packed.LayersReused || reused != len(found)-1 {
		t.Errorf("%d layers of %d are reusable, %d were reused", reused, len(found), packed.LayersReused)
	}

	root0, blobs, err := publish.ListImage(wait.Context(t), repo, "v2", "v2")
	if err != nil {
		t.Fatal(err)
	}
	copied := mustCopy(t, publish.CopyConfig{From: repo, To: newRegistry(t).open("models/copied"), Tag: "v2"})
	if root0 != copied.Root.Digest || len(blobs) != copied.Blobs {
		t.Errorf("listed %s with %d blobs, copied %s with %d", root0, len(blobs), copied.Root.Digest, copied.Blobs)
	}
}

// TestFindReusableWithoutRegistry checks that FindReusable returns an error if the registry does not
// answer. It must not return that nothing can be reused.
func TestFindReusableWithoutRegistry(t *testing.T) {
	t.Parallel()
	reg := newRegistry(t)
	reg.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusForbidden)
		return true
	})
	plan, err := publish.PlanLayers([]model.File{{Path: "a", Size: 1}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = plan.FindReusable(wait.Context(t), reg.open("models/silent"), "v1")
	if told, ok := errors.AsType[*registry.Error](err); !ok || told.Status != http.StatusForbidden {
		t.Errorf("it says %v", err)
	}
}

// TestReuseWithoutChecksums packs a second version on a machine that has not seen the model. It
// reads the model, and sends only what the repository lacks.
func TestReuseWithoutChecksums(t *testing.T) {
	t.Parallel()
	repo := newRegistry(t).open("models/reused")
	tree := goldenTree()
	first := packTree(t, repo, "v1", tree)

	same := packTree(t, repo, "v2", tree)
	if same.LayersReused != len(first.Image.Layers) || same.BytesSent > descriptions || same.Image.Index.Digest != first.Image.Index.Digest {
		t.Errorf("the same model again: %d layers reused, %d bytes sent", same.LayersReused, same.BytesSent)
	}
	// This file differs only at its end, so it is read twice.
	changed := bytesOf(4, 17<<20+12345)
	changed[len(changed)-1]++
	tree["model-00002.safetensors"] = changed
	third := packTree(t, repo, "v3", tree)
	if third.LayersReused != len(first.Image.Layers)-1 || third.BytesSent < int64(len(changed)) {
		t.Errorf("a changed model: %d layers reused, %d bytes sent", third.LayersReused, third.BytesSent)
	}
	checkPulled(t, repo, "v3", tree)
}
