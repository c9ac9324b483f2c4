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
	"slices"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// makeModel writes a model of 18 MiB to a folder, or of 63 MiB in make test-long. b.safetensors has
// its own layer. Each seed gives other content. The test may change both results.
func makeModel(t *testing.T, seed byte) (dir string, files map[string][]byte) {
	t.Helper()
	return makeShards(t, seed, usualModel.shards...)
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

// sharedModel is pushed by the first test that needs it. A push costs as much CPU time as the
// transfer that most tests are about.
type sharedModel struct {
	shards []int // see makeShards

	mu       sync.Mutex
	files    map[string][]byte
	registry string // folder of a registry that has only this model
}

var (
	usualModel = sharedModel{shards: tier.Pick([]int{1, 17}, []int{20, 21, 22})}
	smallModel = sharedModel{shards: []int{1, 6}}
)

func (m *sharedModel) pushOnce(t *testing.T) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.files != nil {
		return
	}
	dir, files := makeShards(t, 0, m.shards...)
	storage := filepath.Join(sharedDir, fmt.Sprint("registry-", slices.Max(m.shards)))
	r := newEmptyRegion(t, func(c *registryserver.Config) { c.Dir = storage })
	r.push(dir, "v1")
	m.files, m.registry = files, r.upstream.dir
}

func (m *sharedModel) addTo(r *region) (*model.Image, map[string][]byte) {
	r.t.Helper()
	m.pushOnce(r.t)
	r.upstream.copyFrom(r.t, m.registry)
	return r.resolve("v1"), m.files
}

// addModel gives the registry the usual model as the tag v1. Tests share the files, and must not
// change them.
func (r *region) addModel() (*model.Image, map[string][]byte) {
	r.t.Helper()
	return usualModel.addTo(r)
}

// addAnyModel is addModel for tests that neither hold a layer nor fill a disk. Except in
// make test-long, they get a smaller one.
func (r *region) addAnyModel() (*model.Image, map[string][]byte) {
	r.t.Helper()
	return tier.Pick(&smallModel, &usualModel).addTo(r)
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
