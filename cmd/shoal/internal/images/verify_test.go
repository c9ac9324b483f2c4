package images

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

// signingRig is a registry, a key, and a folder with a model.
type signingRig struct {
	t             *testing.T
	server        *registryserver.Server
	repo          *registry.Repository
	key           *signaturetest.Key
	ref, dir      string
	keyFlag       string
	whileChecking atomic.Pointer[func()] // runs when signatures are read
}

func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newSigningRig(t *testing.T) *signingRig {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	r := &signingRig{t: t, key: signaturetest.NewKey(t), dir: t.TempDir()}
	r.server = orPanic(registryserver.New(registryserver.Config{Faults: func(req *http.Request) registryserver.Fault {
		if hook := r.whileChecking.Load(); hook != nil && strings.HasSuffix(req.URL.Path, ".sig") {
			(*hook)()
		}
		return registryserver.Fault{}
	}}))
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { r.server.Run(ctx) })
	r.ref = r.server.Addr().String() + "/model:v1"
	r.repo = orPanic(registry.Open(r.ref, registry.Config{PlainHTTP: true}))
	t.Cleanup(func() { r.repo.Close(); stop(); running.Wait() })
	public := filepath.Join(t.TempDir(), "cosign.pub")
	os.WriteFile(public, []byte(r.key.Public), 0o644)
	r.keyFlag = "--key=" + public
	return r
}

func (r *signingRig) run(succeeds bool, want string, args ...string) {
	r.t.Helper()
	var out bytes.Buffer
	cmd := &cobra.Command{SilenceUsage: true}
	cmd.AddCommand(Commands(func(*cobra.Command) LogInFunc { return nil })...)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(args)
	if err := cmd.ExecuteContext(r.t.Context()); (err == nil) != succeeds || !strings.Contains(out.String(), want) {
		r.t.Fatalf("%v: want success %v and %q, got:\n%s", args, succeeds, want, &out)
	}
}

func (r *signingRig) push(weights string, modelSig []byte) *model.Image {
	os.WriteFile(filepath.Join(r.dir, "weights"), []byte(weights), 0o644)
	if modelSig != nil {
		os.WriteFile(filepath.Join(r.dir, "model.sig"), modelSig, 0o644)
	}
	r.server.Uncounted(func() { r.run(true, "", "push", r.dir, r.ref, "--state", r.t.TempDir()) })
	return orPanic(model.Resolve(r.t.Context(), r.repo, "v1"))
}

// refusePull pulls into a new folder and into an empty one. Neither may leave anything.
func (r *signingRig) refusePull(want string, flags ...string) {
	r.t.Helper()
	parent := r.t.TempDir()
	for _, dir := range []string{filepath.Join(parent, "new"), parent} {
		r.run(false, want, append([]string{"pull", r.ref, dir}, flags...)...)
		if left := orPanic(os.ReadDir(parent)); len(left) > 0 {
			r.t.Fatalf("a refused pull has left %v", left)
		}
	}
}

func (r *signingRig) policyFlag(rules ...string) string {
	return "--signature-policy=" + signaturetest.PolicyFile(r.t, rules...)
}

func TestVerifyAndPullSignedImage(t *testing.T) {
	for _, legacy := range []bool{false, true} {
		r := newSigningRig(t)
		img := r.push("right", nil)
		r.run(false, "has no signature", "verify", r.ref, r.keyFlag)
		r.refusePull("cosign sign --key cosign.key "+r.repo.Name()+"@"+img.Digest().String(), r.keyFlag)
		if legacy {
			r.key.SignLegacy(t, r.repo, img.Digest())
		} else {
			r.key.Sign(t, r.repo, img.Digest())
		}
		r.run(true, `"format":"cosign"`, "verify", r.ref, r.keyFlag, "--json")
		if sent := r.server.Sent(img.Layers[0].Digest); sent > 0 {
			t.Errorf("%d bytes of the weights were read", sent)
		}
		r.run(true, "signed by key", "pull", r.ref, t.TempDir(), r.keyFlag)
		for _, kind := range []string{"oci:", "oci-archive:"} {
			layout := kind + filepath.Join(t.TempDir(), "model")
			r.run(true, "", "copy", r.ref, layout, "--state", t.TempDir())
			r.run(true, "signed by key", "verify", layout, r.keyFlag)
		}
	}
}

func TestPullPinsCheckedDigest(t *testing.T) {
	r, dir := newSigningRig(t), t.TempDir()
	unsigned := r.push("unsigned", nil)
	r.key.Sign(t, r.repo, r.push("right", nil).Digest())
	moveTag := func() { r.repo.Tag(t.Context(), unsigned.Index, "v1") }
	r.whileChecking.Store(&moveTag)
	r.run(true, "signed by", "pull", r.ref, dir, r.keyFlag)
	if got := orPanic(os.ReadFile(filepath.Join(dir, "weights"))); string(got) != "right" {
		t.Errorf("pulled %q", got)
	}
	r.refusePull("has no signature", r.keyFlag)
}

func TestFlagsChooseTheRule(t *testing.T) {
	r := newSigningRig(t)
	r.key.Sign(t, r.repo, r.push("right", nil).Digest())
	prod := signaturetest.Rule("enforce", "prod", r.key)
	one, two := r.policyFlag(prod), r.policyFlag(prod, signaturetest.Rule("warn", "dev-*", signaturetest.NewKey(t)))
	r.run(true, "signed by", "verify", r.ref, one)
	r.run(true, "signed by", "verify", r.ref, two, "-n", "prod")
	r.run(false, "another key", "verify", r.ref, two, "-n", "dev-a")
	r.run(true, "but without a trusted signature", "pull", r.ref, t.TempDir(), two, "-n", "dev-a")
	r.run(false, "say who must have signed", "verify", r.ref)
	for want, flags := range map[string][]string{
		"choose one with --namespace": {two},
		"no rule for the namespace":   {one, "-n", "other"},
		"has no rules":                {r.policyFlag()},
		"--key is empty":              {"--key="},
		"--signature-policy is empty": {"--signature-policy="},
		"either --key or":             {one, r.keyFlag},
		"needs --signature-policy":    {"-n", "prod"},
	} {
		r.run(false, want, append([]string{"verify", r.ref}, flags...)...)
		r.refusePull(want, flags...)
	}
}

func TestVerifyAndPullHashTheFiles(t *testing.T) {
	r, pulled := newSigningRig(t), t.TempDir()
	r.run(false, "model.sig is missing", "verify", r.dir, r.keyFlag)
	r.run(false, "is no folder", "verify", r.repo.Name(), r.keyFlag)
	right := r.push("right", r.key.ModelSig(t, map[string][]byte{"weights": []byte("right")}))
	r.run(true, "(model.sig)", "verify", r.ref, r.keyFlag)
	for range 2 {
		r.run(true, "signed by", "pull", r.ref, pulled, r.keyFlag)
	}
	r.run(true, "(model.sig)", "verify", pulled, r.keyFlag)

	wrong := r.push("other weights", nil)
	r.run(false, "other content", "verify", r.dir, r.keyFlag)
	r.refusePull("other content", r.keyFlag)

	wrong.Layers[0].Files[1].SHA256 = right.Layers[0].Files[1].SHA256
	forged := orPanic(model.DescribeImage(wrong.Layers))
	for _, d := range slices.Concat([]model.Document{forged.Table}, forged.Configs, forged.Manifests) {
		orPanic(oras.PushBytes(t.Context(), r.repo, d.Desc.MediaType, d.Raw))
	}
	orPanic(oras.TagBytes(t.Context(), r.repo, forged.Index.Desc.MediaType, forged.Index.Raw, "v1"))
	r.run(false, "other content", "verify", r.ref, r.keyFlag)
	r.refusePull("the file table says", r.keyFlag)
}

// The file table cannot be compared with shards, so only the last check finds other weights.
func TestPullHashesShards(t *testing.T) {
	r, there := newSigningRig(t), t.TempDir()
	sum := sha256.Sum256([]byte("a"))
	predicate := fmt.Sprintf(`{"serialization":{"method":"shards","hash_type":"sha256","shard_size":1},"resources":[
		{"name":"weights:0:1","algorithm":"sha256","digest":"%x"},
		{"name":"weights:1:2","algorithm":"sha256","digest":"%[1]x"}]}`, sum)
	root := digest.FromBytes(bytes.Repeat(sum[:], 2))
	r.push("ab", r.key.Bundle(t, signaturetest.Statement(root, "https://model_signing/signature/v1.0", predicate)))
	r.refusePull("other content", r.keyFlag)
	warn := r.policyFlag(signaturetest.Rule("warn", "*", r.key))
	r.run(true, "but without a trusted signature", "pull", r.ref, there, warn)
	r.run(false, "other content", "pull", r.ref, there, r.keyFlag)
}

func TestSeveralKeys(t *testing.T) {
	r := newSigningRig(t)
	r.key.Sign(t, r.repo, r.push("right", nil).Digest())
	other := filepath.Join(t.TempDir(), "other,key.pub")
	os.WriteFile(other, []byte(strings.TrimSpace(signaturetest.NewKey(t).Public)), 0o644)
	r.run(true, "signed by", "verify", r.ref, r.keyFlag, "--key", other)
	r.run(true, "signed by", "verify", r.ref, "--key", other, r.keyFlag)
	r.run(false, "another key", "verify", r.ref, "--key", other, "--key", other)
	os.WriteFile(other, []byte(strings.ReplaceAll(r.key.Public, "PUBLIC KEY", "CERTIFICATE")), 0o644)
	r.run(false, "openssl x509 -pubkey", "verify", r.ref, "--key", other, r.keyFlag)
}

// TestPushWarnsOfModelSig also follows each advice.
func TestPushWarnsOfModelSig(t *testing.T) {
	r := newSigningRig(t)
	files := map[string][]byte{"weights": {1}, "README.md": {2}, ".DS_Store": {3}}
	for name, content := range files {
		os.WriteFile(filepath.Join(r.dir, name), content, 0o644)
	}
	signWithout := func(name string) {
		delete(files, name)
		os.WriteFile(filepath.Join(r.dir, "model.sig"), r.key.ModelSig(t, files), 0o644)
	}
	push := func(warning string, args ...string) {
		t.Helper()
		r.run(true, warning, append(append([]string{"push"}, args...), r.ref, "--state", t.TempDir())...)
		r.run(warning == "", "", "verify", r.ref, r.keyFlag)
	}
	signWithout("")
	push(`Shoal never packs ".DS_Store"`, r.dir)
	signWithout(".DS_Store")
	r.run(true, "signed by", "verify", r.dir, r.keyFlag)
	push("", r.dir)
	push(`model.sig lists the file "README.md"`, r.dir, "--exclude=*.md", "--allow-incomplete")
	push("model.sig is left out", r.dir, "--include=weights")
	push("model.sig is left out", filepath.Join(r.dir, "weights"))
	signWithout("README.md")
	push(`"README.md": remove it, leave it out of the image (--exclude)`, r.dir)
	push("", r.dir, "--exclude=README.md")
}
