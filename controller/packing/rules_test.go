package packing

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
)

// TestRulesOfAVersion: new rules change no version, and are recorded only if they matter.
func TestRulesOfAVersion(t *testing.T) {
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
	p := Packer{Registries: registries.NewClient(nil, nil), OpenSource: sources.Opener{}.Open}
	defer p.Registries.Close()

	for name, want := range map[string]model.Rules{"tf_model.h5": model.Rules2, "model.bin": model.Rules3} {
		files := map[string][]byte{"model.safetensors": weights, "pytorch_model.bin": weights, name: weights}
		hub.Commit("acme/model", files)
		md := &v1alpha1.ModelDistribution{Spec: v1alpha1.ModelDistributionSpec{ModelSource: v1alpha1.ModelSource{
			HuggingFace: &v1alpha1.HuggingFaceSource{Model: "acme/model", Endpoint: v1alpha1.Endpoint(hub.HuggingFace)},
			Weights:     v1alpha1.WeightsOne,
		}}}
		task := func(tag string) Task {
			return NewTask(md, registries.Location{Host: server.Addr().String(), Repository: name, Tag: tag, Insecure: true})
		}
		pack := func(task Task) Result {
			t.Helper()
			result, err := p.Pack(t.Context(), task, func(Progress) {})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return result
		}
		byRules2 := task("earlier")
		byRules2.Rules = model.Rules2
		earlier, now := pack(byRules2), pack(task("new"))
		if now.Rules != want || (now.Digest == earlier.Digest) != (want == model.Rules2) || !strings.Contains(now.LeftOut, "pytorch_model.bin") {
			t.Errorf("%s: %+v, and before %+v", name, now, earlier)
		}
		if next, err := p.NextImage(t.Context(), task("new")); err != nil || next.PackingRules != int32(want) {
			t.Errorf("%s: the next image is %+v: %v", name, next, err)
		}
		if kept := pack(task("earlier")); kept.Digest != earlier.Digest || kept.Rules != model.Rules2 {
			t.Errorf("%s: a version without a record has become %+v", name, kept)
		}
		image := v1alpha1.PackedImage{Revision: earlier.Revision, Digest: earlier.Digest.String(), PackingRules: 2}
		if adopted, err := p.Adopt(t.Context(), task("earlier"), image); err != nil || adopted.LeftOut != earlier.LeftOut {
			t.Errorf("%s: the adopted image is %+v: %v", name, adopted, err)
		}

		files["config.json"] = []byte("{}")
		hub.Commit("acme/model", files)
		_, err := p.Pack(t.Context(), task("earlier"), func(Progress) {})
		if _, isTaken := errors.AsType[*publish.TagError](err); !isTaken {
			t.Errorf("%s: other files for the same tag: %v", name, err)
		}
		for _, lost := range []Result{earlier, now} {
			md.Status = v1alpha1.ModelDistributionStatus{Digest: lost.Digest.String(), Revision: lost.Revision, PackingRules: int32(lost.Rules)}
			again := task("lost")
			again.To.Repository += "-" + lost.Digest.Encoded()
			pack(again)
		}
	}
}
