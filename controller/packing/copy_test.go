package packing

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/publish"
)

// TestEnsureImage: checking an image counts as no pull. If somebody follows registry.RepairAdvice, and deletes a layer
// and the tag, the image counts as lost, and packing it again brings the layer back.
func TestEnsureImage(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	var pulls atomic.Int64
	server, err := registryserver.New(registryserver.Config{Dir: dir, Faults: func(r *http.Request) registryserver.Fault {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			pulls.Add(1)
		}
		return registryserver.Fault{}
	}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(ctx) })
	t.Cleanup(running.Wait)
	open := func(context.Context, *v1alpha1.ModelSource, sources.ReadSecret) (publish.Source, error) {
		return oneFile("{}"), nil
	}
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: open}
	defer p.Registries.Close()
	to := registries.Location{Host: server.Addr().String(), Repository: "m", Tag: "v1", Insecure: true}
	task := Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: to}
	packed, err := p.Pack(ctx, task, func(Progress) {})
	if err != nil {
		t.Fatal(err)
	}
	ensure := func() error {
		_, err := p.EnsureImage(ctx, CopyTask{Digest: packed.Digest, To: to}, func(Progress) {})
		return err
	}
	pulls.Store(0)
	if err := ensure(); err != nil || pulls.Load() != 0 {
		t.Errorf("an intact image: %d pulls, %v", pulls.Load(), err)
	}

	repo, err := p.Registries.Open(ctx, "", to)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	image, err := model.Resolve(ctx, repo, to.Tag)
	if err != nil {
		t.Fatal(err)
	}
	hex := image.Layers[0].Digest.Encoded()
	layer := filepath.Join(dir, "docker/registry/v2/blobs/sha256", hex[:2], hex)
	if err := errors.Join(os.RemoveAll(layer), repo.Untag(ctx, to.Tag)); err != nil {
		t.Fatal(err)
	}
	if err := ensure(); !errors.Is(err, ErrImageLost) {
		t.Errorf("without its tag and a layer: %v", err)
	}
	task.Expect = packed.Digest
	_, packErr := p.Pack(ctx, task, func(Progress) {})
	_, layerErr := os.Stat(layer)
	if err := errors.Join(packErr, layerErr, ensure()); err != nil {
		t.Errorf("packed again: %v", err)
	}
}
