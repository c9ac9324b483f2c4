package publish_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestPullResumes interrupts a pull in the middle of a file, and damages what it has left, as a
// power failure may do.
func TestPullResumes(t *testing.T) {
	t.Parallel()
	const size = 20 << 20
	for name, tc := range map[string]struct {
		damage func(t *testing.T, partial string)
		most   int64 // bytes that the second pull may receive
	}{
		"as it was":         {func(*testing.T, string) {}, size * 6 / 10},
		"a byte is wrong":   {func(t *testing.T, partial string) { patch(t, partial, "big.bin", 100) }, size + size*6/10},
		"the file is empty": {func(t *testing.T, partial string) { truncate(t, partial, "big.bin", 0) }, size + 1<<20},
		"the file is short": {func(t *testing.T, partial string) { truncate(t, partial, "big.bin", 1<<20) }, size + 1<<20},
		"a file too many": {func(t *testing.T, partial string) {
			if err := os.WriteFile(filepath.Join(partial, "notes"), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}, size * 6 / 10},
	} {
		t.Run(name, func(t *testing.T) {
			repo := newRegistry(t).open("models/stopped")
			tree := map[string][]byte{"big.bin": bytesOf(5, size), "dir/small.json": []byte("{}"), "empty": {}}
			packTree(t, repo, "v1", tree)
			parent := t.TempDir()
			out := filepath.Join(parent, "out")
			ctx, cancel := context.WithCancel(wait.Context(t))
			_, err := publish.Pull(ctx, repo, "v1", out, publish.PullConfig{Progress: func(p publish.Progress) {
				if p.Name == "big.bin" && p.Done > size/2 {
					cancel()
				}
			}})
			if !errors.Is(err, context.Canceled) {
				t.Fatalf("a stopped pull: %v", err)
			}
			if _, err := os.Lstat(out); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a part is visible: %v", err)
			}
			tc.damage(t, filepath.Join(parent, ".out.partial"))
			pulled, err := publish.Pull(wait.Context(t), repo, "v1", out, publish.PullConfig{})
			if err != nil {
				t.Fatal(err)
			}
			if pulled.BytesReceived > tc.most {
				t.Errorf("%d bytes received by the second pull", pulled.BytesReceived)
			}
			if !maps.EqualFunc(tree, readTree(t, out), bytes.Equal) {
				t.Error("other files than were packed")
			}
			if left, err := os.ReadDir(parent); err != nil || len(left) != 1 {
				t.Errorf("left behind: %v %v", left, err)
			}
		})
	}
}

// partialFile returns the path of a file that an interrupted pull has left.
func partialFile(t *testing.T, partial, name string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(partial, "*", "files", name))
	if err != nil || len(found) != 1 {
		t.Fatalf("%v %v", found, err)
	}
	return found[0]
}

func patch(t *testing.T, partial, name string, at int64) {
	t.Helper()
	f, err := os.OpenFile(partialFile(t, partial, name), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("wrong"), at); err != nil {
		t.Fatal(err)
	}
}

func truncate(t *testing.T, partial, name string, size int64) {
	t.Helper()
	if err := os.Truncate(partialFile(t, partial, name), size); err != nil {
		t.Fatal(err)
	}
}

// TestPullIntoAVolume pulls into an existing directory, which may be a volume, the current
// directory, or a link. If the pull is killed while it moves the files there, the next one
// completes it.
func TestPullIntoAVolume(t *testing.T) {
	t.Parallel()
	repo := newRegistry(t).open("models/volume")
	tree := usualTree()
	packTree(t, repo, "v1", tree)
	volume, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.Mkdir(filepath.Join(volume, "lost+found"), 0o700), os.Symlink(volume, link)); err != nil {
		t.Fatal(err)
	}
	before, err := os.Stat(volume)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := publish.Pull(wait.Context(t), repo, "v1", link, publish.PullConfig{}); err != nil {
		t.Fatal(err)
	}
	check := func() {
		t.Helper()
		after, err := os.Stat(link)
		if err != nil || !os.SameFile(before, after) {
			t.Errorf("the directory is another one now, %v", err)
		}
		if !maps.EqualFunc(tree, readTree(t, volume), bytes.Equal) {
			t.Error("other files than were packed")
		}
		if entries, err := os.ReadDir(volume); err != nil || entries[0].Name() == ".shoal.partial" {
			t.Errorf("left behind: %v %v", entries, err)
		}
	}
	check()

	// This is the state after a kill in the middle of the last step.
	image, err := repo.Resolve(wait.Context(t), "v1")
	if err != nil {
		t.Fatal(err)
	}
	parts := filepath.Join(volume, ".shoal.partial", image.Digest.Encoded()[:16])
	var names []string
	for name := range tree {
		names = append(names, strings.SplitN(name, "/", 2)[0])
	}
	slices.Sort(names)
	moving, err := json.Marshal(slices.Compact(names))
	if err := errors.Join(err, os.MkdirAll(filepath.Join(parts, "files"), 0o700),
		os.WriteFile(filepath.Join(parts, "moving"), moving, 0o600),
		os.Rename(filepath.Join(volume, "model-00001.safetensors"), filepath.Join(parts, "files", "model-00001.safetensors"))); err != nil {
		t.Fatal(err)
	}
	again, err := publish.Pull(wait.Context(t), repo, "v1", link, publish.PullConfig{})
	if err != nil || again.BytesReceived > 1<<19 {
		t.Errorf("%+v, %v", again, err)
	}
	check()
}

// TestPullTwiceAtOnce starts two pulls into one directory. The second one waits and receives
// nothing.
func TestPullTwiceAtOnce(t *testing.T) {
	t.Parallel()
	repo := newRegistry(t).open("models/twice")
	tree := usualTree()
	packTree(t, repo, "v1", tree)
	out := filepath.Join(t.TempDir(), "out")
	var group sync.WaitGroup
	received := make([]int64, 3)
	for i := range received {
		group.Go(func() {
			pulled, err := publish.Pull(wait.Context(t), repo, "v1", out, publish.PullConfig{})
			if err != nil {
				t.Error(err)
				return
			}
			received[i] = pulled.BytesReceived
		})
	}
	group.Wait()
	busy := 0
	for _, n := range received {
		if n > 0 {
			busy++
		}
	}
	if busy != 1 {
		t.Errorf("the pulls received %v bytes", received)
	}
	if !maps.EqualFunc(tree, readTree(t, out), bytes.Equal) {
		t.Error("other files than were packed")
	}
}

func TestPullIntoADirectory(t *testing.T) {
	t.Parallel()
	repo := newRegistry(t).open("models/there")
	packTree(t, repo, "v1", map[string][]byte{"a.txt": []byte("a"), "b/c.txt": []byte("c")})
	for name, tc := range map[string]struct {
		files map[string]string
		want  string
	}{
		"empty":           {nil, ""},
		"the model":       {map[string]string{"a.txt": "a", "b/c.txt": "c"}, ""},
		"the model, more": {map[string]string{"a.txt": "a", "b/c.txt": "c", "notes": "mine"}, "notes is not part of it"},
		"other content":   {map[string]string{"a.txt": "x", "b/c.txt": "c"}, "has other files"},
		"something else":  {map[string]string{"notes": "mine"}, "has other files"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, content := range tc.files {
				at := filepath.Join(dir, file)
				if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte(content), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			pulled, err := publish.Pull(wait.Context(t), repo, "v1", dir, publish.PullConfig{})
			if tc.want != "" {
				if !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), tc.want) {
					t.Errorf("error %v, want %q", err, tc.want)
				}
			} else if err != nil || pulled.BytesReceived > 0 == (tc.files != nil) {
				t.Errorf("%+v, %v", pulled, err)
			}
			for file, content := range tc.files { // the existing files are unchanged
				if got, err := os.ReadFile(filepath.Join(dir, file)); err != nil || string(got) != content {
					t.Errorf("%s is %q now, %v", file, got, err)
				}
			}
		})
	}
}

// TestPullResumesInRanges continues a file in the middle of a block of sha256. The rest is large enough to be read in
// ranges.
func TestPullResumesInRanges(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	repo := newRegistry(t).open("models/ranges")
	tree := map[string][]byte{"big.bin": bytesOf(5, 66<<20+3)}
	packTree(t, repo, "v1", tree)
	parent := t.TempDir()
	out := filepath.Join(parent, "out")
	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	stop := func(p publish.Progress) {
		if p.Done >= 2<<20 { // so that the file is longer than what is kept of it
			cancel()
		}
	}
	_, err := publish.Pull(ctx, repo, "v1", out, publish.PullConfig{Progress: stop})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("a stopped pull: %v", err)
	}
	truncate(t, filepath.Join(parent, ".out.partial"), "big.bin", 1<<20+7)
	pulled, err := publish.Pull(wait.Context(t), repo, "v1", out, publish.PullConfig{})
	if err != nil || pulled.BytesReceived >= 66<<20 {
		t.Fatalf("%+v, %v", pulled, err)
	}
	if !maps.EqualFunc(tree, readTree(t, out), bytes.Equal) {
		t.Error("other files than were packed")
	}
}

// One connection for each shard would leave a pull with four, however limited they are.
func TestPullReadsSmallShardsInRanges(t *testing.T) {
	t.Parallel()
	for name, refuses := range map[string]bool{"usually": false, "until the registry refuses a request": true} {
		t.Run(name, func(t *testing.T) {
			reg := newRegistry(t)
			repo := reg.open("models/shards")
			tree := map[string][]byte{"a.bin": bytesOf(5, 16<<20), "b.bin": bytesOf(6, 16<<20)}
			last := packTree(t, repo, "v1", tree).Image.Layers[1].Digest.String()
			var refused atomic.Bool
			var requests atomic.Int64
			reg.setFault(func(w http.ResponseWriter, r *http.Request) bool {
				if strings.HasSuffix(r.URL.Path, last) {
					requests.Add(1)
				}
				isRange := strings.HasPrefix(r.Header.Get("Range"), "bytes=") && r.Header.Get("Range") != "bytes=0-0"
				if !refuses || !isRange || refused.Swap(true) {
					return false
				}
				w.WriteHeader(http.StatusTooManyRequests)
				return true
			})
			out := filepath.Join(t.TempDir(), "out")
			if _, err := publish.Pull(wait.Context(t), repo, "v1", out, publish.PullConfig{Parallel: 1}); err != nil {
				t.Fatal(err)
			}
			if inRanges := requests.Load() > 1; inRanges == refuses {
				t.Errorf("%d requests for the second shard", requests.Load())
			}
			if !maps.EqualFunc(tree, readTree(t, out), bytes.Equal) {
				t.Error("other files than were packed")
			}
		})
	}
}

func TestPullLeavesNoUncheckedFiles(t *testing.T) {
	t.Parallel()
	repo, tree := newRegistry(t).open("models/m"), map[string][]byte{"a.txt": []byte("a")}
	parts := ".shoal.partial/" + packTree(t, repo, "v1", tree).Image.Index.Digest.Encoded()[:16]
	for name, tc := range map[string]struct {
		files map[string]string
		want  error
	}{
		"behind lost+found": {map[string]string{"a.txt": "a", "lost+found": "", "z.py": "z"}, os.ErrExist},
		"only lost+found":   {map[string]string{"lost+found": "z"}, os.ErrExist},
		"while moving":      {map[string]string{parts + "/moving": "[]", "z.py": "z"}, os.ErrExist},
		"stray":             {map[string]string{parts + "/files/z.py": "z"}, nil},
		"longer":            {map[string]string{parts + "/files/a.txt": "az"}, nil},
	} {
		dir := t.TempDir()
		for file, text := range tc.files {
			file = filepath.Join(dir, file)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o400)); err != nil {
				t.Fatal(err)
			}
		}
		_, err := publish.Pull(wait.Context(t), repo, "v1", dir, publish.PullConfig{})
		if !errors.Is(err, tc.want) || err == nil && !maps.EqualFunc(tree, readTree(t, dir), bytes.Equal) {
			t.Errorf("%s: %v, with the files %q", name, err, readTree(t, dir))
		}
	}
}
