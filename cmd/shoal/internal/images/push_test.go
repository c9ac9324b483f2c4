package images

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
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
		push(true, "pytorch_model.bin, a-Q4_K_M.gguf", append(args, "--weights=one")...)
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

// TestAmbiguousQuantization: a push is refused until the user follows one of its remedies.
func TestAmbiguousQuantization(t *testing.T) {
	r := newSigningRig(t)
	for _, name := range []string{"a-Q4_0.gguf", "a-Q8_0.gguf", "b-Q4_0.gguf", "b-Q8_0.gguf"} {
		os.WriteFile(filepath.Join(r.dir, name), []byte("GGUF\x03"+strings.Repeat("\x00", 19)), 0o644)
	}
	push := func(succeeds bool, want string, flags ...string) {
		t.Helper()
		r.run(succeeds, want, append([]string{"push", r.dir, r.ref, "--state", t.TempDir(), "--quantization=Q4_0"}, flags...)...)
	}
	push(false, "For a-Q4_0.gguf, add exclude=b-*.gguf. For b-Q4_0.gguf, add exclude=a-*.gguf")
	push(true, "", "--exclude=b-*.gguf")
	if files := publish.FilesOf(orPanic(model.Resolve(t.Context(), r.repo, "v1")).Layers); len(files) != 1 {
		t.Errorf("the image has %v", files)
	}
	push(true, "", "--include=*,a-Q4_0.gguf,b-Q4_0.gguf")

	cmd, both := &cobra.Command{}, orPanic(model.Resolve(t.Context(), r.repo, "v1")).Digest()
	cmd.SetContext(t.Context())
	cmd.SetErr(io.Discard)
	u := Uploader{state: t.TempDir()}
	u.from.files.Quantization = "Q4_0"
	if err := u.Check(cmd, r.dir); !publish.IsRefusal(err) {
		t.Errorf("a new version: %v", err)
	}
	err := u.Upload(cmd, r.dir)(t.Context(), distribution.UploadTask{
		Tag: "v2", Expect: both,
		Open: func(registry.Config) (*registry.Repository, error) {
			return registry.Open(r.ref, registry.Config{PlainHTTP: true})
		},
	})
	if err != nil {
		t.Errorf("a version that was packed before: %v", err)
	}
}

// TestRepeatedByNewerRules: a push says that it gives another digest, and an upload keeps its version.
func TestRepeatedByNewerRules(t *testing.T) {
	r := newSigningRig(t)
	for _, name := range []string{"model.safetensors", "model.bin"} {
		os.WriteFile(filepath.Join(r.dir, name), make([]byte, 1000), 0o644)
	}
	image := func() *model.Image { return orPanic(model.Resolve(t.Context(), r.repo, "v1")) }
	push := func(succeeds bool, want string, flags ...string) {
		t.Helper()
		r.run(succeeds, want, append([]string{"push", r.dir, r.ref, "--state", t.TempDir(), "--allow-incomplete", "--weights=one"}, flags...)...)
	}
	upload := func(wantFiles int) {
		t.Helper()
		cmd, before := &cobra.Command{}, image().Digest()
		cmd.SetContext(t.Context())
		cmd.SetErr(io.Discard)
		u := Uploader{state: t.TempDir(), incomplete: true}
		u.from.files.OneCopy = true
		err := u.Upload(cmd, r.dir)(t.Context(), distribution.UploadTask{
			Tag: "v1", Rules: model.Rules2, Expect: before, KeepTag: true,
			Open: func(registry.Config) (*registry.Repository, error) {
				return registry.Open(r.ref, registry.Config{PlainHTTP: true})
			},
		})
		if now := image(); err != nil || now.Digest() != before || len(publish.FilesOf(now.Layers)) != wantFiles {
			t.Errorf("an upload of the version with %d files: %v", wantFiles, err)
		}
	}
	push(true, "", "--packing-rules=2")
	earlier := image().Digest()
	upload(1)
	push(true, "warning: the packing rules 3 keep model.bin")
	upload(2)
	if push(true, "", "--packing-rules=2"); image().Digest() != earlier {
		t.Error("the rules 2 give another digest")
	}
	push(false, "--packing-rules: the packing rules 99 are unknown", "--packing-rules=99")
}

// TestCopyOfUnreadableSignatures: a proxy hides the tags of the signatures.
func TestCopyOfUnreadableSignatures(t *testing.T) {
	r := newSigningRig(t)
	r.key.SignLegacy(t, r.repo, r.push("weights", nil).Digest())
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.server.Addr().String()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.HasSuffix(req.URL.Path, ".sig") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		forward.ServeHTTP(w, req)
	}))
	defer proxy.Close()
	from, to := proxy.Listener.Addr().String()+"/model:v1", r.server.Addr().String()+"/copy:v1"
	for _, args := range [][]string{{"copy", from, to}, {"copy", from, "oci:" + t.TempDir()}, {"push", "oci://" + from, to}} {
		args = append(args, "--state", t.TempDir())
		r.run(false, "add --allow-lost-signatures", args...)
		r.run(true, "warning: the copy may lack signatures", append(args, "--allow-lost-signatures")...)
	}
}

func TestPushSaysWhatIsVerified(t *testing.T) {
	r := newSigningRig(t)
	for server, want := range map[string]string{
		"Xet V2":    "verified: 1 file by Xet's hash, 1 file by git's hash\n",
		"no hashes": "verified: 2 files only by size\n",
	} {
		hub := modelhubtest.Start(modelhubtest.Config{Habits: modelhubtest.OtherServers()[server]})
		defer hub.Close()
		hub.Commit("acme/model", map[string][]byte{"config.json": []byte("{}"), "w.bin": make([]byte, 1000)})
		t.Setenv("HF_ENDPOINT", hub.HuggingFace)
		t.Setenv("HF_TOKEN", modelhubtest.Token)
		r.run(true, want, "push", "hf://acme/model", r.ref, "--state", t.TempDir())
	}
}
