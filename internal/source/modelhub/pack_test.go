package modelhub

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// newRepository returns a repository of a registry on loopback.
func newRepository(t *testing.T) *registry.Repository {
	t.Helper()
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx) }()
	repo, err := registry.Open(server.Addr().String()+"/models/m", registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		repo.Close()
		cancel()
		if err := wait.Receive(t, "the server stops", done); err != nil {
			t.Error(err)
		}
	})
	return repo
}

// users sets the range options to their defaults.
func users(c *Config) { c.ReadAhead, c.RangeBytes = 0, 0 }

// TestSameLayers checks that a model gives the same layers from each hub and from a folder.
func TestSameLayers(t *testing.T) {
	files := texts(odd)
	files["model.safetensors"] = noise(1, 17<<20+1) // becomes its own layer
	root := t.TempDir()
	for path, content := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, path), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b := newBed(t, 3)
	b.Commit(name, files)
	dir, err := folder.Open(root, folder.Config{})
	if err != nil {
		t.Fatal(err)
	}
	var want []digest.Digest
	for what, from := range map[string]publish.Source{
		"folder": dir, "Hugging Face": b.open(t, "Hugging Face", users), "ModelScope": b.open(t, "ModelScope", users),
	} {
		result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: from, Target: newRepository(t), Tag: "v1"})
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		var got []digest.Digest
		for _, l := range result.Image.Layers {
			got = append(got, l.Digest)
		}
		if want == nil {
			want = got
		}
		if len(got) < 2 || len(got) != len(want) {
			t.Fatalf("%s: %d layers, want %d", what, len(got), len(want))
		}
		for i := range got {
			if got[i] != want[i] {
				t.Errorf("%s: layer %d is %s, want %s", what, i, got[i], want[i])
			}
		}
	}
}

func TestRepositoryWithSHA256(t *testing.T) {
	b := newBed(t, 3)
	b.CreateWithSHA256(name)
	commit, from := b.Commit(name, texts(odd)), b.open(t, "Hugging Face")
	_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: from, Target: newRepository(t), Tag: "v1"})
	if err != nil || from.Revision() != commit || len(commit) != 64 {
		t.Errorf("the commit %s is packed as %s: %v", commit, from.Revision(), err)
	}
}

// TestPackAgain packs a second version without saved state. Files of the first version are not
// read.
func TestPackAgain(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		repo := newRepository(t)
		b.Commit(name, texts(odd))
		for _, tag := range []string{"v1", "v2"} {
			result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, kind), Target: repo, Tag: tag})
			if err != nil {
				t.Fatal(err)
			}
			if again := tag == "v2"; again != (result.BytesRead == 0) {
				t.Errorf("%s: %d bytes were read", tag, result.BytesRead)
			}
		}
	})
}

// TestWrongBytes changes a byte of a large and of a small file. Both are noticed, and no tag is
// written.
func TestWrongBytes(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		for path, scheme := range map[string]string{"w.safetensors": "sha256", "config.json": map[string]string{"Hugging Face": "git-blob", "ModelScope": "sha256"}[kind]} {
			alone := b.commitWithWeights(path, noise(1, 5000))
			find := func(r *http.Request) faults.Fault {
				if !strings.Contains(r.RequestURI, path) {
					return faults.Fault{}
				}
				return faults.Fault{At: 1000, Flip: true}
			}
			b.fault.Store(&find)
			repo := newRepository(t)
			_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, kind, users, alone), Target: repo, Tag: "v1"})
			if wrong, ok := errors.AsType[*publish.ChecksumError](err); !ok || wrong.Path != path || wrong.Scheme != scheme {
				t.Errorf("%s: %v", path, err)
			}
			explained(t, err, name+"@", path, "damaged at its source")
			if _, err := repo.Resolve(wait.Context(t), "v1"); !errors.Is(err, errdef.ErrNotFound) {
				t.Errorf("a failed pack left a tag: %v", err)
			}
			b.fault.Store(nil)
		}
	})
}
