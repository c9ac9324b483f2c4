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
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// startLocation starts a registry, and returns a place in it. faults may be nil.
func startLocation(t *testing.T, dir string, faults func(*http.Request) registryserver.Fault) registries.Location {
	t.Helper()
	server, err := registryserver.New(registryserver.Config{Dir: dir, Faults: faults})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return registries.Location{Host: server.Addr().String(), Repository: "m", Tag: "v1", Insecure: true}
}

func oneFilePacker(t *testing.T) *Packer {
	t.Helper()
	open := func(context.Context, *v1alpha1.ModelSource, sources.Scope) (publish.Source, error) {
		return oneFile("{}"), nil
	}
	p := &Packer{Registries: registries.NewClient(nil, nil), OpenSource: open}
	t.Cleanup(p.Registries.Close)
	return p
}

// TestEnsureImage: checking an image counts as no pull. If somebody follows registry.RepairAdvice, and deletes a layer
// and the tag, the image counts as lost, and packing it again brings the layer back.
func TestEnsureImage(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	var pulls atomic.Int64
	to := startLocation(t, dir, func(r *http.Request) registryserver.Fault {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			pulls.Add(1)
		}
		return registryserver.Fault{}
	})
	p := oneFilePacker(t)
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

// TestCopyEndsBeforeItsTags: the target has all manifests, but only a tag leads to the ModelPack one.
func TestCopyEndsBeforeItsTags(t *testing.T) {
	ctx, p := t.Context(), oneFilePacker(t)
	var originRefuses, targetRefusesTags atomic.Bool
	refuseIf := func(refuses bool) (f registryserver.Fault) {
		if refuses {
			f.Status = http.StatusForbidden
		}
		return f
	}
	origin := startLocation(t, t.TempDir(), func(*http.Request) registryserver.Fault {
		return refuseIf(originRefuses.Load())
	})
	target := startLocation(t, t.TempDir(), func(r *http.Request) registryserver.Fault {
		writesTag := r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/manifests/v1")
		return refuseIf(writesTag && targetRefusesTags.Load())
	})
	packed, err := p.Pack(ctx, Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: origin}, func(Progress) {})
	if err != nil {
		t.Fatal(err)
	}
	repo, err := p.Registries.Open(ctx, "", target)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	task := CopyTask{Digest: packed.Digest, To: target, From: []registries.Location{origin}}
	mustBeWhole := func(when string) {
		t.Helper()
		copied, err := p.EnsureImage(ctx, task, func(Progress) {})
		if err != nil || copied.Bytes != packed.Bytes {
			t.Errorf("%s: %d of %d bytes, %v", when, copied.Bytes, packed.Bytes, err)
		}
		for _, tag := range []string{target.Tag, target.Tag + model.ModelPackSuffix} {
			if _, err := repo.Resolve(ctx, tag); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
	}

	targetRefusesTags.Store(true)
	if _, err := p.EnsureImage(ctx, task, func(Progress) {}); err == nil {
		t.Fatal("a copy without tags has succeeded")
	}
	targetRefusesTags.Store(false)
	mustBeWhole("after the interruption")

	originRefuses.Store(true)
	if err := repo.Untag(ctx, target.Tag); err != nil {
		t.Fatal(err)
	}
	mustBeWhole("without the other registry")
}

func TestFailingTargetIsNoReasonForAFartherSource(t *testing.T) {
	near := startLocation(t, "", nil)
	far := startLocation(t, "", func(r *http.Request) registryserver.Fault {
		t.Errorf("the far registry has got %s %s", r.Method, r.URL)
		return registryserver.Fault{}
	})
	to := startLocation(t, "", func(r *http.Request) (fault registryserver.Fault) {
		if r.Method == http.MethodPost {
			fault.Status = http.StatusForbidden
		}
		return fault
	})
	p := oneFilePacker(t)
	packed, err := p.Pack(t.Context(), Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: near}, func(Progress) {})
	if err != nil {
		t.Fatal(err)
	}
	task := CopyTask{Digest: packed.Digest, To: to, From: []registries.Location{near, far}}
	if _, err := p.EnsureImage(t.Context(), task, func(Progress) {}); !RegistryAtFault(err) {
		t.Errorf("got %v", err)
	}
}
