package publish_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// describedTree is a model of 1,500,000 parameters. Its header is longer than the first range that is read.
func describedTree(license string) map[string][]byte {
	header := `{"w":{"dtype":"BF16","shape":[1000,1500],"data_offsets":[0,3000000]}}` + strings.Repeat(" ", 100_000)
	file := append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header...)
	return map[string][]byte{
		"config.json":       []byte(`{"architectures":["Qwen3ForCausalLM"],"model_type":"qwen3"}`),
		"README.md":         []byte("---\nlicense: " + license + "\n---\n"),
		"model.safetensors": append(file, make([]byte, 3_000_000)...),
	}
}

func packDescribed(t *testing.T, repo *registry.Repository, license string, warn func(string)) *publish.PackResult {
	t.Helper()
	source := newDir(t, writeTree(t, describedTree(license)), "")
	result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: source, Target: repo, Tag: "v1", Warn: warn})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// taggedConfig returns the config of the tag v1-modelpack, without its list of layers.
func taggedConfig(t *testing.T, repo *registry.Repository) string {
	t.Helper()
	desc, err := repo.Resolve(wait.Context(t), "v1"+model.ModelPackSuffix)
	if err != nil {
		t.Fatal(err)
	}
	var manifest ocispec.Manifest
	if err := json.Unmarshal(fetch(t, repo, desc), &manifest); err != nil {
		t.Fatal(err)
	}
	config, _, _ := bytes.Cut(fetch(t, repo, manifest.Config), []byte(`,"modelfs"`))
	return string(config)
}

const (
	describedConfig = `{"descriptor":{"family":"qwen3","licenses":[%q]},` +
		`"config":{"architecture":"Qwen3ForCausalLM","paramSize":"1.5M","precision":"bfloat16"}`
	bareConfig = `{"descriptor":{},"config":{}`
)

func TestMetadata(t *testing.T) {
	t.Parallel()
	reg := newRegistry(t)
	expect := func(repo *registry.Repository, want string) {
		t.Helper()
		if got := taggedConfig(t, repo); got != want {
			t.Errorf("%s has the config\n%s\nwant\n%s", repo.Name(), got, want)
		}
	}
	described, bare := reg.open("models/described"), reg.open("models/bare")
	first := packDescribed(t, described, "apache-2.0", nil)
	expect(described, fmt.Sprintf(describedConfig, "Apache-2.0"))

	// Without the files, the config is as earlier releases wrote it, and the image is the same.
	reg.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Range") != "" {
			w.WriteHeader(http.StatusForbidden)
		}
		return r.Header.Get("Range") != ""
	})
	var warnings []string
	old := packDescribed(t, bare, "apache-2.0", func(text string) { warnings = append(warnings, text) })
	if len(warnings) != 1 || !strings.Contains(warnings[0], "does not describe the model") || old.Image.Digest() != first.Image.Digest() {
		t.Errorf("the image is %s instead of %s, with the warnings %q", old.Image.Digest(), first.Image.Digest(), warnings)
	}
	expect(bare, bareConfig)
	reg.setFault(nil)

	// Neither a push nor a copy rewrites that tag.
	if again := packDescribed(t, bare, "apache-2.0", nil); again.ModelPack.Digest != old.ModelPack.Digest {
		t.Errorf("the result names %s, the tag %s", again.ModelPack.Digest, old.ModelPack.Digest)
	}
	if _, err := publish.Copy(wait.Context(t), publish.CopyConfig{From: described, To: bare, Tag: "v1"}); err != nil {
		t.Fatal(err)
	}
	expect(bare, bareConfig)

	// It follows the image's tag to other files.
	packDescribed(t, bare, "mit", nil)
	expect(bare, fmt.Sprintf(describedConfig, "MIT"))
}

func TestParamSize(t *testing.T) {
	for n, want := range map[int64]string{0: "", 7: "0.1K", 1000: "1K", 999_960: "1M", 8_190_735_360: "8.2B", 1_026_470_000_000: "1T"} {
		if got := (model.Metadata{Parameters: n}).ParamSize(); got != want {
			t.Errorf("%d: got %q, want %q", n, got, want)
		}
	}
}
