package test

import (
	"os"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/azuretest"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/gcstest"
)

func TestPushFromGCSAndAzure(t *testing.T) {
	t.Parallel()
	dir, files := writeModel(t, 1<<20)
	inGCS, inAzure := &gcstest.Server{Public: true}, new(azuretest.Server)
	for name, content := range files {
		inGCS.Put("models", "m/"+name, gcstest.Bytes(content))
		inAzure.Put("models", "m/"+name, azuretest.Bytes(content))
	}
	env := []string{
		"STORAGE_EMULATOR_HOST=" + buckettest.Serve(t, inGCS),
		"AZURE_STORAGE_SERVICE_ENDPOINT=" + buckettest.Serve(t, inAzure),
		"AZURE_STORAGE_ACCOUNT=" + azuretest.Account, "AZURE_STORAGE_SAS_TOKEN=" + azuretest.SAS,
	}
	reg := newUpstream(t, nil)
	push := func(source, image string) result {
		cmd := shoal(t, "push", source, reg.host+"/"+image, "--state", t.TempDir())
		cmd.Env = append(cmd.Env, env...)
		return finish(t, cmd)
	}
	_, digest, ok := strings.Cut(push(dir, "folder:v1").stdout, "sha256:")
	for _, scheme := range []string{"gs", "az"} {
		cmd := shoal(t, "distribute", scheme+"://models/m", "--print")
		cmd.Env = append(cmd.Env, append(env, "KUBECONFIG="+os.DevNull)...)
		if res := finish(t, cmd); !strings.Contains(res.stdout, "name: m-v1") {
			t.Errorf("shoal distribute: %s%s", res.stdout, res.stderr)
		}
		for _, step := range []struct{ tag, want string }{{":v1", digest}, {":v2", "reused"}} {
			if res := push(scheme+"://models/m", scheme+step.tag); !ok || !strings.Contains(res.stdout, step.want) {
				t.Errorf("%s%s, want %s", res.stdout, res.stderr, step.want)
			}
		}
	}
	swapped := finish(t, shoal(t, "push", reg.host+"/az:v1", "https://store.test/models?"+azuretest.SAS))
	if swapped.code == 0 || strings.Contains(swapped.stderr, "sig=") {
		t.Errorf("with swapped arguments: %s", swapped.stderr)
	}

	// Other content with the old checksum does not pass for the old file.
	object, blob := gcstest.Bytes(files["config.json"]), azuretest.Bytes(files["config.json"])
	object.Content = []byte("{}" + strings.Repeat("\n", object.Size-2))
	blob.Content = object.Content
	inGCS.Put("models", "m/config.json", object)
	inAzure.Put("models", "m/config.json", blob)
	checkRefused(t, push("gs://models/m", "gs:v3"), "its crc32c is")
	checkRefused(t, push("az://models/m", "az:v3"), "its md5 is")
}
