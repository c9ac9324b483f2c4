package test

import (
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The same files from S3, and from an artifact of oras, result in the same model. An image is copied unchanged.
func TestPushFromOtherSources(t *testing.T) {
	t.Parallel()
	_, files := writeModel(t, tier.Pick(1<<20, 17<<20))
	store := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"ak": {Secret: "sk"}}})
	server := httptest.NewServer(store)
	defer server.Close()
	reg := newUpstream(t, nil)
	artifacts := openRepository(t, reg.host+"/others/model:v1")
	var layers []ocispec.Descriptor
	for name, content := range files {
		store.Put("models", "m/"+name, s3test.Bytes(content))
		layer, err := oras.PushBytes(wait.Context(t), artifacts, "application/octet-stream", content)
		if err != nil {
			t.Fatal(err)
		}
		layer.Annotations = map[string]string{ocispec.AnnotationTitle: name}
		layers = append(layers, layer)
	}
	manifest, err := oras.PackManifest(wait.Context(t), artifacts, oras.PackManifestVersion1_1, "application/vnd.example", oras.PackManifestOptions{Layers: layers})
	if err == nil {
		err = artifacts.Tag(wait.Context(t), manifest, "v1")
	}
	if err != nil {
		t.Fatal(err)
	}
	push := func(source string, flags ...string) result {
		cmd := shoal(t, append([]string{"push", source, reg.host + "/models/m:" + strings.Split(source, ":")[0], "--json", "--state", t.TempDir()}, flags...)...)
		cmd.Env = append(cmd.Env, "AWS_ACCESS_KEY_ID=ak", "AWS_SECRET_ACCESS_KEY=sk", "AWS_SESSION_TOKEN=", "AWS_ENDPOINT_URL="+server.URL)
		return finish(t, cmd)
	}
	checkRefused(t, push("oci://"+reg.host+"/others/model:v1", "--include", "*.json"), "--include and --exclude do not work for an image")
	for _, source := range []string{"s3://models/m", "oci://" + reg.host + "/others/model:v1"} {
		if res := push(source); res.code != 0 {
			t.Fatalf("%s: %s", source, res.stderr)
		}
		tag, _, _ := strings.Cut(source, ":")
		out := filepath.Join(t.TempDir(), "out")
		succeed(t, "pull", reg.host+"/models/m:"+tag, out)
		checkTree(t, out, files)
	}
	packed := openRepository(t, reg.host+"/models/m:s3")
	want, err := packed.Resolve(wait.Context(t), "s3")
	if err != nil {
		t.Fatal(err)
	}
	if res := push("oci://" + reg.host + "/models/m:s3"); res.code != 0 { // an image is copied
		t.Fatal(res.stderr)
	}
	if got, err := packed.Resolve(wait.Context(t), "oci"); err != nil || got.Digest != want.Digest {
		t.Errorf("the copy is %s, %v, want %s", got.Digest, err, want.Digest)
	}
}
