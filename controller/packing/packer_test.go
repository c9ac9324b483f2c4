package packing

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
)

// TestMaxBytes: a source that is too large writes nothing, and the size in the error is just enough.
func TestMaxBytes(t *testing.T) {
	ctx, file := t.Context(), oneFile(strings.Repeat(" ", 1<<16))
	var writes atomic.Int64
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t), Faults: func(r *http.Request) registryserver.Fault {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			writes.Add(1)
		}
		return registryserver.Fault{}
	}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(ctx) })
	t.Cleanup(running.Wait)
	host := server.Addr().String()
	artifact, _ := remote.NewRepository(host + "/oras")
	artifact.PlainHTTP = true
	layer, errLayer := oras.PushBytes(ctx, artifact, "application/octet-stream", file)
	layer.Annotations = map[string]string{ocispec.AnnotationTitle: "config.json"}
	manifest, err := oras.PackManifest(ctx, artifact, oras.PackManifestVersion1_1, "application/vnd.unknown.artifact.v1",
		oras.PackManifestOptions{Layers: []ocispec.Descriptor{layer}})
	if err = errors.Join(errLayer, err, artifact.Tag(ctx, manifest, "v1")); err != nil {
		t.Fatal(err)
	}
	open := func(context.Context, *v1alpha1.ModelSource, sources.Scope) (publish.Source, error) {
		return file, nil
	}
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: open}
	defer p.Registries.Close()

	for _, c := range []struct{ name, image string }{{"files", ""}, {"image", "files"}, {"artifact", "oras"}} {
		task := Task{Source: &v1alpha1.ModelSource{}, To: registries.Location{Host: host, Repository: c.name, Tag: "v1", Insecure: true}}
		if c.image != "" {
			task.Source.Image = &v1alpha1.ImageSource{Reference: host + "/" + c.image + ":v1", Insecure: true}
		}
		pack := func(limit int64) error {
			task.MaxBytes = &limit
			_, err := p.Pack(ctx, task, func(Progress) {})
			return err
		}
		writes.Store(0)
		err := pack(0)
		size, ok := errors.AsType[*SizeError](err)
		if !ok || size.Bytes < int64(len(file)) || pack(size.Bytes-1) == nil || writes.Load() > 0 {
			t.Fatalf("%s: %d writes, %v", c.name, writes.Load(), err)
		}
		raw, _ := json.Marshal(jobReport{Error: reportError(err)})
		if report, err := parseReport(string(raw)); err != nil || *report.Error.Size != *size {
			t.Errorf("%s: a Job reports %s, %v", c.name, raw, err)
		}
		if err := pack(size.Bytes); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
