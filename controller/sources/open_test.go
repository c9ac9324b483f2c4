package sources

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestModelHubs opens a private model with the URL of shoal push, and with the spec of a ModelDistribution.
func TestModelHubs(t *testing.T) {
	s := modelhubtest.Start(modelhubtest.Config{})
	defer s.Close()
	commit := s.Commit("Qwen/Qwen3-8B", map[string][]byte{"config.json": []byte("{}"), "README.md": nil})
	s.Restrict("Qwen/Qwen3-8B", modelhubtest.Private)
	t.Setenv("HF_ENDPOINT", s.HuggingFace)
	t.Setenv("HF_TOKEN", modelhubtest.Token)
	t.Setenv("MODELSCOPE_ENDPOINT", s.ModelScope)
	t.Setenv("MODELSCOPE_API_TOKEN", modelhubtest.Token)

	specs := map[string]v1alpha1.ModelSource{
		"hf://Qwen/Qwen3-8B":         {HuggingFace: &v1alpha1.HuggingFaceSource{Model: "Qwen/Qwen3-8B", Endpoint: v1alpha1.Endpoint(s.HuggingFace), Secret: "hub"}},
		"modelscope://Qwen/Qwen3-8B": {ModelScope: &v1alpha1.ModelScopeSource{Model: "Qwen/Qwen3-8B", Endpoint: v1alpha1.Endpoint(s.ModelScope), Secret: "hub"}},
	}
	for url, spec := range specs {
		pushed, err := modelhub.FromURL(url, modelhub.Config{Files: source.Globs{Exclude: []string{"*.md"}}})
		if err != nil {
			t.Fatal(err)
		}
		defer pushed.Close()
		spec.Exclude = []v1alpha1.Glob{"*.md"}
		data := map[string][]byte{"token": []byte(modelhubtest.Token + "\n")}
		secret := func(context.Context) (map[string][]byte, error) { return data, nil }
		packed, err := (Opener{}).Open(wait.Context(t), &spec, Scope{Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		defer packed.(interface{ Close() }).Close()
		files, err := pushed.List(wait.Context(t))
		if err != nil || len(files) != 1 {
			t.Errorf("%s: %v, %v", url, files, err)
		}
		files, err = packed.List(wait.Context(t))
		if err != nil || len(files) != 1 || packed.(interface{ Revision() string }).Revision() != commit {
			t.Errorf("%s by the controller: %v, %v", url, files, err)
		}
		data = map[string][]byte{"password": nil}
		if _, err := (Opener{}).Open(wait.Context(t), &spec, Scope{Secret: secret}); err == nil || !strings.Contains(err.Error(), "the Secret hub has no access token") {
			t.Errorf("%s without a token: %v", url, err)
		}
	}
}

func TestVolume(t *testing.T) {
	mount := t.TempDir()
	for name, content := range map[string]string{
		"model/config.json": "{}", "model/optimizer.pt": "x", "secret/x": "x", "links/a": "x", "locked/a": "x", "only/folders/.DS_Store": "",
	} {
		write(t, filepath.Join(mount, name), content)
	}
	outside := t.TempDir()
	write(t, filepath.Join(outside, "token"), "x")
	if err := errors.Join(
		os.Symlink(outside, filepath.Join(mount, "out")), os.Symlink("model", filepath.Join(mount, "current")),
		os.Symlink("../secret/x", filepath.Join(mount, "links", "b")),
	); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		path  v1alpha1.Path
		mount string
		want  string // of the error; "" for the model
	}{
		"a folder":              {"/model/", mount, ""},
		"a link to it":          {"current", mount, ""},
		"no folder":             {"/models", mount, `has no folder "/models": check path`},
		"a file":                {"model/config.json", mount, ""},
		"a link out of it":      {"out", mount, "link out of the volume"},
		"a file that is a link": {"links", mount, "replace it by a copy of the file, or exclude it"},
		"no files":              {"only", mount, "there is no file"},
		"in the controller":     {"model", "", "hub.packer=job"},
	} {
		t.Run(name, func(t *testing.T) {
			spec := &v1alpha1.ModelSource{PVC: &v1alpha1.PVCSource{ClaimName: "checkpoints", Path: tc.path}, Exclude: []v1alpha1.Glob{"optimizer*"}}
			var files []model.File
			src, err := (Opener{Volume: tc.mount}).Open(wait.Context(t), spec, Scope{})
			if err == nil {
				files, err = src.List(wait.Context(t))
			}
			if tc.want != "" {
				if err == nil || !strings.Contains(err.Error(), tc.want) || tc.mount != "" && !strings.Contains(err.Error(), "the volume of the claim checkpoints") {
					t.Errorf("%v, want %q", err, tc.want)
				}
				return
			}
			if err != nil || len(files) != 1 || files[0].Path != "config.json" {
				t.Errorf("%v, %v", files, err)
			}
		})
	}
	if err := (&volume{claim: "c"}).explain(&fs.PathError{Op: "open", Path: "x", Err: fs.ErrPermission}); !strings.Contains(err.Error(), "chmod -R a+rX") {
		t.Error(err)
	}
}

func write(t *testing.T, name, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// The same files result in the same layers, whatever the source is.
func TestSameLayers(t *testing.T) {
	files := map[string][]byte{"config.json": []byte("{}"), "sub folder/模型+1.txt": []byte("x"), "model.safetensors": bytes.Repeat([]byte("weights "), 17<<17)}
	folder := t.TempDir()
	inOSS := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"ak": {Secret: "sk"}}})
	inS3 := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"ak": {Secret: "sk"}}})
	for name, content := range files {
		write(t, filepath.Join(folder, "m", name), string(content))
		inOSS.Put("models", "m/"+name, osstest.Bytes(content))
		inS3.Put("models", "m/"+name, s3test.Bytes(content))
	}
	ossServer, s3Server := httptest.NewServer(inOSS), httptest.NewServer(inS3)
	defer ossServer.Close()
	defer s3Server.Close()
	hubs := modelhubtest.Start(modelhubtest.Config{})
	defer hubs.Close()
	hubs.Commit("Qwen/Qwen3-8B", files)
	secret := func(context.Context) (map[string][]byte, error) {
		return map[string][]byte{"akId": []byte("ak"), "akSecret": []byte("sk"), "AWS_ACCESS_KEY_ID": []byte("ak"), "AWS_SECRET_ACCESS_KEY": []byte("sk")}, nil
	}
	server, err := registryserver.New(registryserver.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx) }()
	defer func() {
		cancel()
		if err := wait.Receive(t, "the server stops", done); err != nil {
			t.Error(err)
		}
	}()
	var want []digest.Digest
	for name, spec := range map[string]v1alpha1.ModelSource{
		"volume": {PVC: &v1alpha1.PVCSource{ClaimName: "c", Path: "m"}},
		"oss":    {OSS: &v1alpha1.OSSSource{Region: "cn-hangzhou", Bucket: "models", Path: "/m/", Endpoint: v1alpha1.Endpoint(ossServer.URL), Secret: "s"}},
		"s3":     {S3: &v1alpha1.S3Source{Region: "us-east-1", Bucket: "models", Path: "/m/", Endpoint: v1alpha1.Endpoint(s3Server.URL), Secret: "s"}},
		"hub":    {HuggingFace: &v1alpha1.HuggingFaceSource{Model: "Qwen/Qwen3-8B", Endpoint: v1alpha1.Endpoint(hubs.HuggingFace)}},
	} {
		src, err := Opener{Volume: folder}.Open(wait.Context(t), &spec, Scope{Secret: secret})
		if err != nil {
			t.Fatal(err)
		}
		if c, ok := src.(interface{ Close() }); ok {
			defer c.Close()
		}
		repo, err := registry.Open(server.Addr().String()+"/"+name, registry.Config{PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential)})
		if err != nil {
			t.Fatal(err)
		}
		defer repo.Close()
		packed, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: src, Target: repo, Tag: "v1"})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var got []digest.Digest
		for _, l := range packed.Image.Layers {
			got = append(got, l.Digest)
		}
		if want == nil {
			want = got
		}
		if len(got) < 2 || !slices.Equal(got, want) {
			t.Errorf("%s has the layers %v, want %v", name, got, want)
		}
	}
}

// TestKeysOfTokens: a hub gets its own token, and an error advises no variable, because the controller reads none.
func TestKeysOfTokens(t *testing.T) {
	s := modelhubtest.Start(modelhubtest.Config{})
	defer s.Close()
	s.Commit("a/b", map[string][]byte{"w.bin": {1}})
	s.Restrict("a/b", modelhubtest.Private)
	huggingFace := v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{Model: "a/b", Endpoint: v1alpha1.Endpoint(s.HuggingFace)}}
	modelScope := v1alpha1.ModelSource{ModelScope: &v1alpha1.ModelScopeSource{Model: "a/b", Endpoint: v1alpha1.Endpoint(s.ModelScope)}}
	for _, tc := range []struct {
		spec      v1alpha1.ModelSource
		key, want string
	}{
		{huggingFace, "HF_TOKEN", ""},
		{huggingFace, "HUGGING_FACE_HUB_TOKEN", ""},
		{huggingFace, "MODELSCOPE_API_TOKEN", "with the key token or HF_TOKEN"},
		{huggingFace, "", "may read it (the source's secret)"},
		{modelScope, "MODELSCOPE_API_TOKEN", ""},
		{modelScope, "HF_TOKEN", "with the key token or MODELSCOPE_API_TOKEN"},
		{modelScope, "", "may read it (the source's secret)"},
	} {
		spec := tc.spec.DeepCopy()
		if tc.key != "" {
			SetSecretName(spec, "hub")
		}
		opened, err := (Opener{}).Open(wait.Context(t), spec, Scope{Secret: func(context.Context) (map[string][]byte, error) {
			return map[string][]byte{"token": nil, tc.key: []byte(modelhubtest.Token)}, nil
		}})
		if err == nil {
			_, err = opened.List(wait.Context(t))
			opened.(interface{ Close() }).Close()
		}
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) || LoginMayHelp(err) != (tc.key == "") {
			t.Errorf("the key %q: %v, want %q", tc.key, err, tc.want)
		}
	}
}
