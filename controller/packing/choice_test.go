package packing

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
)

// TestChoiceOfWeights: a listing gives the size after the choice and the same warnings as the packing.
func TestChoiceOfWeights(t *testing.T) {
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t)})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(t.Context()) })
	t.Cleanup(running.Wait)
	hub := modelhubtest.Start(modelhubtest.Config{})
	defer hub.Close()
	weights := []byte("\x02\x00\x00\x00\x00\x00\x00\x00{}" + strings.Repeat("\x00", 990))
	config := []byte(`{"auto_map": {"AutoModel": "acme/code--modeling.Model"}}`)
	index := []byte(`{"weight_map": {"a": "pytorch_model-00001-of-00001.bin"}}`)
	hub.Commit("acme/model", map[string][]byte{
		"config.json": config, "model.safetensors": weights, "original/model.safetensors": weights,
		"pytorch_model-00001-of-00001.bin": weights, "pytorch_model.bin.index.json": index,
	})
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: sources.Opener{}.Open}
	defer p.Registries.Close()

	for name, tc := range map[string]struct {
		source v1alpha1.ModelSource
		copies int
		ends   []string // of the warnings
	}{
		"all": {
			v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{Model: "acme/model", Endpoint: v1alpha1.Endpoint(hub.HuggingFace)}},
			3, []string{". Add: hf://acme/code include=*.py", ". To save space, add: weights=one"},
		},
		"one": {
			v1alpha1.ModelSource{
				ModelScope: &v1alpha1.ModelScopeSource{Model: "acme/model", Endpoint: v1alpha1.Endpoint(hub.ModelScope)},
				Weights:    v1alpha1.WeightsOne,
			},
			1, []string{". Add: modelscope://acme/code include=*.py"},
		},
	} {
		to := registries.Location{Host: server.Addr().String(), Repository: name, Tag: "v1", Insecure: true}
		md := &v1alpha1.ModelDistribution{Spec: v1alpha1.ModelDistributionSpec{ModelSource: tc.source, MaxBytes: new(int64(0))}}
		var mu sync.Mutex
		var last Progress
		report := func(now Progress) {
			mu.Lock()
			defer mu.Unlock()
			last = now
		}
		_, err := p.Pack(t.Context(), NewTask(md, to), report)
		size, ok := errors.AsType[*SizeError](err)
		if !ok || size.Bytes != int64(tc.copies*len(weights)+len(config)+len(index)) || last.Total != 0 || last.Revision == "" {
			t.Fatalf("%s: %v after %+v", name, err, last)
		}
		listed := last.Warnings
		for _, end := range tc.ends {
			if !strings.Contains(listed, end+"\n") || strings.Count(listed, "\n") != len(tc.ends) {
				t.Errorf("%s: the listing warns:\n%s", name, listed)
			}
		}
		md.Spec.MaxBytes = &size.Bytes
		packed, err := p.Pack(t.Context(), NewTask(md, to), report)
		if err != nil || last.Warnings != listed {
			t.Fatalf("%s: %v, and the packing warns:\n%s", name, err, last.Warnings)
		}
		md.Status.Digest, md.Status.Revision, md.Status.PackingRules = packed.Digest.String(), packed.Revision, int32(packed.Rules)
		to.Repository += "-lost"
		if _, err := p.Pack(t.Context(), NewTask(md, to), report); err != nil {
			t.Errorf("%s: packing a lost image: %v", name, err)
		}
	}
}
