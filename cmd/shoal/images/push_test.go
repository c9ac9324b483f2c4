package images

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/publish"
)

// TestPushChoosesWeights: a folder, a hub and a bucket give the same files.
func TestPushChoosesWeights(t *testing.T) {
	r := newSigningRig(t)
	hub := modelhubtest.Start(modelhubtest.Config{})
	defer hub.Close()
	store := s3test.New(s3test.Config{Keys: buckettest.Keys()})
	for name, value := range map[string]string{
		"HF_ENDPOINT": hub.HuggingFace, "HF_TOKEN": modelhubtest.Token, "AWS_ENDPOINT_URL": buckettest.Serve(t, store),
		"AWS_ACCESS_KEY_ID": buckettest.KeyID, "AWS_SECRET_ACCESS_KEY": buckettest.Secret,
		"AWS_SESSION_TOKEN": buckettest.Token, "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
	} {
		t.Setenv(name, value)
	}
	files := map[string][]byte{}
	for _, name := range []string{"a-Q4_K_M.gguf", "a-Q8_0.gguf", "model.safetensors", "pytorch_model.bin"} {
		files[name] = make([]byte, 1000)
		os.WriteFile(filepath.Join(r.dir, name), files[name], 0o644)
		store.Put("models", "m/"+name, s3test.Bytes(files[name]))
	}
	hub.Commit("acme/model", files)
	push := func(succeeds bool, want string, args ...string) {
		t.Helper()
		r.run(succeeds, want, slices.Concat([]string{"push"}, args, []string{r.ref, "--state", t.TempDir(), "--allow-incomplete"})...)
	}
	for _, args := range [][]string{{r.dir, "--quantization=q8_0"}, {"hf://acme/model:Q8_0"}, {"s3://models/m", "--quantization=Q8_0"}} {
		push(true, "a-Q4_K_M.gguf, pytorch_model.bin", append(args, "--weights=one")...)
		var got []string
		for _, f := range publish.FilesOf(orPanic(model.Resolve(t.Context(), r.repo, "v1")).Layers) {
			got = append(got, f.Path)
		}
		if slices.Sort(got); strings.Join(got, " ") != "a-Q8_0.gguf model.safetensors" {
			t.Errorf("%v: %v", args, got)
		}
	}
	push(true, "To save space, add: weights=one exclude=*.gguf", r.dir, "--weights=all")
	push(false, "write one or all", r.dir, "--weights=two")
	push(false, "have Q4_K_M, Q8_0", "hf://acme/model:Q4_K")
	push(false, "two quantizations", "hf://acme/model:Q8_0", "--quantization=Q4_K_M")
	push(false, "do not work for an image", "oci://"+r.ref, "--weights=one")

	os.WriteFile(filepath.Join(r.dir, "model.sig"), r.key.ModelSig(t, files), 0o644)
	push(true, "", r.dir, "--weights=one")
	r.run(true, "(model.sig)", "verify", r.ref, r.keyFlag)
}
