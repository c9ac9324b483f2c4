package modelhub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

func TestMain(m *testing.M) {
	// distribution never stops the goroutine that sends its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

const name = "Qwen/Qwen3-8B"

// bed has both hubs on loopback.
type bed struct {
	*modelhubtest.Server
	fault atomic.Pointer[func(*http.Request) faults.Fault]
}

func newBed(t *testing.T, page int) *bed {
	t.Helper()
	return newBedWith(t, modelhubtest.Config{Page: page})
}

func newBedWith(t *testing.T, cfg modelhubtest.Config) *bed {
	t.Helper()
	b := &bed{}
	cfg.Faults = func(r *http.Request) faults.Fault {
		if f := b.fault.Load(); f != nil {
			return (*f)(r)
		}
		return faults.Fault{}
	}
	b.Server = modelhubtest.Start(cfg)
	t.Cleanup(b.Close)
	return b
}

// commitWithWeights commits a file beside a large one. Its entry shows that the server has git's hashes, so no
// sample is read. The result leaves it out.
func (b *bed) commitWithWeights(path string, content []byte) func(*Config) {
	b.Commit(name, map[string][]byte{path: content, "other.bin": {1}})
	return func(c *Config) { c.Files.Exclude = []string{"other.bin"} }
}

// set adds the fault f to the first requests whose URL contains part.
func (b *bed) set(part string, times int64, f faults.Fault) {
	var seen atomic.Int64
	find := func(r *http.Request) faults.Fault {
		if !strings.Contains(r.RequestURI, part) || seen.Add(1) > times {
			return faults.Fault{}
		}
		return f
	}
	b.fault.Store(&find)
}

const forever = 1 << 40

// kinds are the constructors of the sources, with the endpoints of a bed.
var kinds = map[string]func(*bed, Config) (*Source, error){
	"Hugging Face": func(b *bed, cfg Config) (*Source, error) {
		cfg.Endpoint = b.HuggingFace
		return HuggingFace(cfg)
	},
	"ModelScope": func(b *bed, cfg Config) (*Source, error) {
		cfg.Endpoint = b.ModelScope
		return ModelScope(cfg)
	},
}

// open returns a source with short ranges and short pauses.
func (b *bed) open(t *testing.T, kind string, change ...func(*Config)) *Source {
	t.Helper()
	cfg := Config{
		Model: name, Token: modelhubtest.Token,
		Options: remote.Options{ReadAhead: 3, RangeBytes: 1000, Retry: retry.Policy{Tries: 4, Base: time.Millisecond, Max: 2 * time.Millisecond}},
	}
	for _, c := range change {
		c(&cfg)
	}
	s, err := kinds[kind](b, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// each runs a test for each hub.
func each(t *testing.T, test func(t *testing.T, b *bed, kind string)) {
	t.Helper()
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) { test(t, newBed(t, 3), kind) })
	}
}

func noise(seed byte, n int) []byte {
	content := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(content) // never fails
	return content
}

func texts(files map[string]string) map[string][]byte {
	out := map[string][]byte{}
	for path, content := range files {
		out[path] = []byte(content)
	}
	return out
}

// explained checks that err contains all parts, has one line, and does not contain the token.
func explained(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %q", parts)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("error %q, want %q in it", err, part)
		}
	}
	if text := err.Error(); strings.Contains(text, "THE-") || strings.Contains(text, "Signature") || strings.Contains(text, "\n") {
		t.Errorf("error %q has secrets or lines in it", text)
	}
}

func readAll(ctx context.Context, s *Source, path string, offset int64) ([]byte, error) {
	r, err := s.Open(ctx, path, offset, readahead.Caller{})
	if err != nil {
		return nil, err
	}
	got, err := io.ReadAll(r)
	return got, errors.Join(err, r.Close())
}

// listAndRead lists the model and reads one file.
func listAndRead(t *testing.T, s *Source, path string) ([]byte, error) {
	t.Helper()
	// Some tests wait for minutes of virtual time. The source gives up by itself if no bytes come.
	if _, err := s.List(t.Context()); err != nil {
		return nil, err
	}
	return readAll(t.Context(), s, path, 0)
}

func paths(files []model.File) []string {
	var names []string
	for _, f := range files {
		names = append(names, f.Path)
	}
	return names
}

// odd are file names that tools often handle wrongly.
var odd = map[string]string{
	".gitattributes": "x", "a b+c%2F&d=e?f#g.txt": "one", "sub folder/模型 #1.safetensors": "two", "sub folder/deep/100%.json": "{}", "empty": "",
}

func TestList(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		commit := b.Commit(name, texts(odd))
		for what, tc := range map[string]struct {
			files source.Globs
			want  []string
		}{
			"all":      {want: []string{".gitattributes", "a b+c%2F&d=e?f#g.txt", "empty", "sub folder/deep/100%.json", "sub folder/模型 #1.safetensors"}},
			"included": {source.Globs{Include: []string{"*.safetensors", "sub folder/deep/**"}}, []string{"sub folder/deep/100%.json", "sub folder/模型 #1.safetensors"}},
			"excluded": {source.Globs{Exclude: []string{".*", "sub folder"}}, []string{"a b+c%2F&d=e?f#g.txt", "empty"}},
		} {
			s := b.open(t, kind, func(c *Config) { c.Files = tc.files })
			files, err := s.List(wait.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tc.want, paths(files)); diff != "" {
				t.Errorf("%s: %s", what, diff)
			}
			if s.Revision() != commit {
				t.Errorf("%s: revision %q, want %s", what, s.Revision(), commit)
			}
			for _, f := range files {
				if f.Checksum == "" || f.Revision == "" {
					t.Errorf("listed %+v", f)
				}
				got, err := readAll(wait.Context(t), s, f.Path, 0)
				if err != nil || string(got) != odd[f.Path] {
					t.Errorf("%s: read %q, %v", f.Path, got, err)
				}
			}
		}
	})
}

// TestRevisions checks that a branch, a tag and a commit are resolved when the files are listed.
func TestRevisions(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		first := b.Commit(name, texts(map[string]string{"f": "one", "same": "x"}))
		b.Tag(name, "refs/pr/1", first)
		second := b.Commit(name, texts(map[string]string{"f": "two", "same": "x"}))
		for revision, want := range map[string][2]string{"": {"two", second}, "refs/pr/1": {"one", first}, first: {"one", first}} {
			s := b.open(t, kind, func(c *Config) { c.Revision = revision })
			got, err := listAndRead(t, s, "f")
			if err != nil || string(got) != want[0] || s.Revision() != want[1] {
				t.Errorf("%q: read %q of %s, %v", revision, got, s.Revision(), err)
			}
		}
		moving := b.open(t, kind)
		if _, err := moving.List(wait.Context(t)); err != nil {
			t.Fatal(err)
		}
		b.Commit(name, texts(map[string]string{"f": "new"}))
		if got, err := readAll(wait.Context(t), moving, "f", 0); err != nil || string(got) != "two" {
			t.Errorf("after the branch moved: %q, %v", got, err)
		}
		b.Squash(name)
		_, err := readAll(wait.Context(t), moving, "f", 0)
		explained(t, err, name+"@", "/f at ", "no longer has the commit", "pack the model again")
		if !errors.Is(err, source.ErrChanged) {
			t.Errorf("%v is no change", err)
		}
	})
}

// TestDeletingCommit lists a commit that has only deleted files. ModelScope returns only the
// beginning of its hash.
func TestDeletingCommit(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		b.Commit(name, texts(map[string]string{"f": "one", "g": "x"}))
		b.Commit(name, texts(map[string]string{"f": "one"}))
		s := b.open(t, kind)
		if _, err := s.List(wait.Context(t)); err != nil {
			t.Fatal(err)
		}
		b.Commit(name, texts(map[string]string{"f": "two"}))
		if got, err := readAll(wait.Context(t), s, "f", 0); err != nil || string(got) != "one" {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestManyFiles(t *testing.T) {
	files := map[string][]byte{}
	for i := range 10_000 {
		files[fmt.Sprintf("shards/%02d/%d.json", i%17, i)] = nil
	}
	b := newBed(t, 0)
	b.Commit(name, files)
	for kind := range kinds {
		got, err := b.open(t, kind).List(wait.Context(t))
		if err != nil || len(got) != len(files) {
			t.Errorf("%s: %d files, %v", kind, len(got), err)
		}
	}
	t.Run("in one folder of ModelScope", func(t *testing.T) {
		flat := map[string][]byte{}
		for i := range maxEntries + 1 {
			flat[fmt.Sprintf("data/%d", i)] = nil
		}
		b.Commit(name, flat)
		_, err := b.open(t, "ModelScope").List(wait.Context(t))
		explained(t, err, name, `folder "/data"`, "clone the model with git")
	})
}

func TestRead(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		for _, path := range []string{"small.json", "large.safetensors"} {
			for _, size := range []int{0, 1, 999, 1000, 1001, 10_500} {
				content := noise(1, size)
				b.Commit(name, map[string][]byte{path: content})
				s := b.open(t, kind)
				if _, err := s.List(wait.Context(t)); err != nil {
					t.Fatal(err)
				}
				for _, offset := range []int{0, 1, 1000, size - 1, size} {
					if offset < 0 || offset > size {
						continue
					}
					before := b.Sent(path)
					got, err := readAll(wait.Context(t), s, path, int64(offset))
					if err != nil || string(got) != string(content[offset:]) {
						t.Errorf("%s, %d bytes from %d: read %d others, %v", path, size, offset, len(got), err)
					}
					if sent := b.Sent(path) - before; sent != int64(size-offset) {
						t.Errorf("%s, %d bytes from %d: %d were sent", path, size, offset, sent)
					}
				}
			}
		}
		s := b.open(t, kind)
		if _, err := s.Open(wait.Context(t), "small.json", 0, readahead.Caller{}); err == nil {
			t.Error("a file that was not listed was opened")
		}
	})
}

// TestStorage checks that a large file takes one request to the hub, and another one after the
// storage URL has expired.
func TestStorage(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		content := noise(1, 50_000)
		b.Commit(name, map[string][]byte{"w.safetensors": content})
		s := b.open(t, kind, func(c *Config) { c.ReadAhead = 1 })
		if _, err := s.List(wait.Context(t)); err != nil {
			t.Fatal(err)
		}
		before := b.Requests()
		for range 2 {
			if got, err := readAll(wait.Context(t), s, "w.safetensors", 0); err != nil || string(got) != string(content) {
				t.Fatalf("read %d others, %v", len(got), err)
			}
			after := b.Requests()
			if hub, storage := after[kind]-before[kind], after["storage"]-before["storage"]; hub != 1 || storage < 50 || storage > 51 {
				t.Errorf("%d requests to the hub and %d to the storage for 50 ranges", hub, storage)
			}
			before = after
			b.Expire()
		}
	})
}

func TestReadOverFaults(t *testing.T) {
	status := func(status int, header ...string) faults.Fault {
		h := http.Header{"Retry-After": {"0"}}
		if len(header) > 0 {
			h = http.Header{"Ratelimit": header}
		}
		return faults.Fault{Status: status, Header: h}
	}
	for what, tc := range map[string]struct {
		part  string
		times int64
		fault faults.Fault
	}{
		"503 for a while":            {"/lfs?", 3, status(503)},
		"429 for a while":            {"safetensors", 3, status(429)},
		"429 with RateLimit":         {"safetensors", 3, status(429, `"resolvers";r=0;t=0`)},
		"429 of the list":            {"/api/", 3, status(429)},
		"500 of the list":            {"/api/", 3, status(500)},
		"bodies break off":           {"/lfs?", 6, faults.Fault{At: 400, Cut: true}},
		"no answer":                  {"/api/", 3, faults.Fault{Cut: true}},
		"empty bodies":               {"/lfs?", 3, faults.Fault{Status: 200}},
		"an empty answer for a list": {"/api/", 3, faults.Fault{Status: 200}},
	} {
		t.Run(what, func(t *testing.T) {
			each(t, func(t *testing.T, b *bed, kind string) {
				content := noise(2, 10_500)
				b.Commit(name, map[string][]byte{"f.safetensors": content})
				b.set(tc.part, tc.times, tc.fault)
				got, err := listAndRead(t, b.open(t, kind), "f.safetensors")
				if err != nil || string(got) != string(content) {
					t.Errorf("read %d other bytes, %v", len(got), err)
				}
				if sent := b.Sent("f.safetensors"); sent != int64(len(content)) {
					t.Errorf("%d bytes sent of %d", sent, len(content))
				}
			})
		})
	}
}
