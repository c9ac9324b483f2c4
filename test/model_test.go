package test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/model"
)

// makeModel writes a model of 22 MiB to a folder, or of 63 MiB in make test-long. b.safetensors has
// its own layer. Each seed gives other content. The test may change both results.
func makeModel(t *testing.T, seed byte) (dir string, files map[string][]byte) {
	t.Helper()
	return makeShards(t, seed, tier.Pick([]int{2, 17, 3}, []int{20, 21, 22})...)
}

// makeShards is makeModel for a.safetensors, b.safetensors and so on with these sizes in MiB.
func makeShards(t *testing.T, seed byte, sizes ...int) (dir string, files map[string][]byte) {
	t.Helper()
	files = map[string][]byte{"config.json": []byte("{}"), "empty": nil, "子/读 我.md": []byte("hello")}
	for i, size := range sizes {
		content := make([]byte, size<<20)
		_, _ = rand.NewChaCha8([32]byte{byte(i), seed}).Read(content) // never fails
		files[fmt.Sprintf("%c.safetensors", 'a'+i)] = content
	}
	dir = t.TempDir()
	for name, content := range files {
		writeFile(t, filepath.Join(dir, name), content)
	}
	return dir, files
}

// usualModel is pushed by the first test that needs it. A push costs as much CPU time as the
// transfer that most tests are about.
var usualModel struct {
	sync.Mutex
	files    map[string][]byte
	registry string // folder of a registry that has only this model
}

func pushUsualModel(t *testing.T) {
	t.Helper()
	usualModel.Lock()
	defer usualModel.Unlock()
	if usualModel.files != nil {
		return
	}
	dir, files := makeModel(t, 0)
	r := newEmptyRegion(t, func(c *registryserver.Config) { c.Dir = filepath.Join(sharedDir, "registry") })
	r.push(dir, "v1")
	usualModel.files, usualModel.registry = files, r.upstream.dir
}

// addModel gives the registry the usual model as the tag v1. Tests share the files, and must not
// change them.
func (r *region) addModel() (*model.Image, map[string][]byte) {
	r.t.Helper()
	pushUsualModel(r.t)
	r.upstream.copyFrom(r.t, usualModel.registry)
	return r.resolve("v1"), usualModel.files
}

// copyFrom adds the images in the folder of another registry. Blobs never change, so they are linked.
func (u *upstream) copyFrom(t *testing.T, dir string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		from, to := filepath.Join(dir, name), filepath.Join(u.dir, name)
		switch {
		case err != nil:
			return err
		case e.IsDir():
			return os.MkdirAll(to, 0o755)
		case e.Name() == "data":
			return os.Symlink(from, to)
		}
		content, err := os.ReadFile(from)
		return errors.Join(err, os.WriteFile(to, content, 0o644))
	}))
}

// compareFile returns an error unless a file has exactly this content.
func compareFile(name string, want []byte) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, 128<<10)
	for at := 0; ; {
		n, err := f.Read(buf)
		switch {
		case errors.Is(err, io.EOF) && at == len(want):
			return nil
		case err != nil:
			return fmt.Errorf("%s, after %d of %d bytes: %w", name, at, len(want), err)
		case !bytes.HasPrefix(want[at:], buf[:n]):
			return fmt.Errorf("%s has the wrong content between the bytes %d and %d", name, at, at+n)
		}
		at += n
	}
}
