package modelhub

import (
	"bytes"
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// smallModel has three small files and a large one.
func smallModel() map[string][]byte {
	return map[string][]byte{
		"config.json": []byte("{}"), "README.md": []byte("A model."), "sub/vocab.txt": noise(1, 3000), "w.bin": noise(2, 300_000),
	}
}

// flip changes a byte in each answer for a file.
func (b *bed) flip(path string) { b.set(path, forever, faults.Fault{At: 1, Flip: true}) }

func TestHabitsOfOtherServers(t *testing.T) {
	const asOnHuggingFace, bySize = "1 file by sha256, 3 files by git's hash", "4 files only by size"
	differing := map[string]string{
		"Xet V2":                      "1 file by Xet's hash, 3 files by git's hash",
		"Xet V2 without a tree":       "1 file by Xet's hash, 3 files by git's hash",
		"CSGHub":                      "4 files by git's hash",
		"sha256 as oid":               "4 files by sha256",
		"SHA-1 as oid":                "4 files by SHA-1",
		"MD5 as ETag":                 "4 files by MD5",
		"sha256 only in lfs":          "1 file by sha256, 3 files only by size",
		"no hashes":                   bySize,
		"IDs that look like a sha256": bySize,
	}
	for what, habits := range modelhubtest.OtherServers() {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			want, differs := differing[what]
			if !differs {
				want = asOnHuggingFace
			}
			b, content := newBedWith(t, modelhubtest.Config{Habits: habits}), smallModel()
			b.Commit(name, content)
			s := b.open(t, "Hugging Face", users)
			files, err := s.List(wait.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			if got := publish.DescribeVerification(s, files); got != want {
				t.Errorf("verified: %s, want %s", got, want)
			}
			if warned := strings.Contains(strings.Join(s.Warnings(), ""), "only their sizes"); warned != strings.Contains(want, "by size") {
				t.Errorf("the warnings are %q", s.Warnings())
			}
			for _, f := range files {
				got, err := readAll(wait.Context(t), s, f.Path, 0)
				if err == nil {
					_, err = publish.VerifyFile(f, bytes.NewReader(got))
				}
				if err != nil || !bytes.Equal(got, content[f.Path]) {
					t.Errorf("%s: %d bytes, %v", f.Path, len(got), err)
				}
			}
			if want != bySize {
				checkRefused(t, b, "w.bin")
			}
			if !strings.Contains(want, "by size") {
				checkRefused(t, b, "config.json") // the first sample
			}
		})
	}
}

// checkRefused damages a file before it is listed.
func checkRefused(t *testing.T, b *bed, path string) {
	t.Helper()
	b.flip(path)
	_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, "Hugging Face", users), Target: newRepository(t), Tag: "v1"})
	if wrong, ok := errors.AsType[*publish.ChecksumError](err); !ok || wrong.Path != path {
		t.Errorf("%s is damaged: %v", path, err)
	}
}

// TestPackAgainFromOtherServers: a hash spares the second read. An ID without a meaning does not.
func TestPackAgainFromOtherServers(t *testing.T) {
	for what, readsAgain := range map[string]bool{"Xet V2": false, "CSGHub": false, "no hashes": true} {
		b, repo := newBedWith(t, modelhubtest.Config{Habits: modelhubtest.OtherServers()[what]}), newRepository(t)
		b.Commit(name, smallModel())
		for _, tag := range []string{"v1", "v2"} {
			result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, "Hugging Face", users), Target: repo, Tag: tag})
			if err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			if (result.BytesRead > 0) != (tag == "v1" || readsAgain) {
				t.Errorf("%s, %s: %d bytes were read", what, tag, result.BytesRead)
			}
		}
	}
}

// TestWrongSHA256: wherever a server has the sha256, a wrong one is refused.
func TestWrongSHA256(t *testing.T) {
	for _, what := range []string{"CSGHub", "no tree", "no tree, no redirects", "sha256 as oid", "sha256 only in X-Linked-Etag", "sha256 only in lfs"} {
		b := newBedWith(t, modelhubtest.Config{Habits: modelhubtest.OtherServers()[what]})
		b.Commit(name, smallModel())
		b.Mislabel(name, "w.bin", []byte("other"))
		_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, "Hugging Face", users), Target: newRepository(t), Tag: "v1"})
		if _, ok := errors.AsType[*publish.ChecksumError](err); !ok {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestOutageDoesNotWeakenChecks: without its samples, a server would seem to have no hashes.
func TestOutageDoesNotWeakenChecks(t *testing.T) {
	b := newBedWith(t, modelhubtest.Config{Habits: modelhubtest.OtherServers()["CSGHub"]})
	b.Commit(name, smallModel())
	b.set("config.json", forever, faults.Fault{Status: http.StatusServiceUnavailable})
	_, err := b.open(t, "Hugging Face", func(c *Config) { c.Files.Include = []string{"w.bin"} }).List(wait.Context(t))
	explained(t, err, "HEAD /"+name+"/resolve/", "status 503")
}

// TestRefusedTree: servers refuse a request that they do not know in many ways.
func TestRefusedTree(t *testing.T) {
	b := newBed(t, 0)
	b.Commit(name, smallModel())
	for _, status := range []int{400, 403, 404, 405, 500, 501} {
		b.set("/tree/", forever, faults.Fault{Status: status})
		if files, err := b.open(t, "Hugging Face").List(wait.Context(t)); err != nil || len(files) != len(smallModel()) {
			t.Errorf("status %d: %d files, %v", status, len(files), err)
		}
	}
}

func TestCommitNeedsNoRevisionRoute(t *testing.T) {
	b := newBedWith(t, modelhubtest.Config{Habits: modelhubtest.Habits{LacksRoute: "revision"}})
	commit := b.Commit(name, smallModel())
	if _, err := listAndRead(t, b.open(t, "Hugging Face", func(c *Config) { c.Revision = commit }), "w.bin"); err != nil {
		t.Error(err)
	}
	_, err := b.open(t, "Hugging Face").List(wait.Context(t))
	explained(t, err, "GET /api/models/"+name+"/revision/main, status 404")
}

func TestBranchWithLostCommit(t *testing.T) {
	lost := strings.Repeat("d", 40)
	b := newBedWith(t, modelhubtest.Config{Habits: modelhubtest.Habits{NamedCommit: lost}})
	b.Commit(name, smallModel())
	_, err := b.open(t, "Hugging Face").List(wait.Context(t))
	explained(t, err, `"main" is the commit `+lost, "force-push", "GET /api/models/"+name+"/tree/"+lost)
	if errors.Is(err, fs.ErrNotExist) || !errors.Is(err, source.ErrChanged) {
		t.Errorf("%v has the wrong cause", err)
	}
}

func TestUnknownRevision(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		b.Commit(name, smallModel())
		for _, revision := range []string{"trunk", strings.Repeat("d", 40)} {
			s := b.open(t, kind, func(c *Config) { c.Revision = revision })
			_, err := s.List(wait.Context(t))
			explained(t, err, `no branch, tag or commit "`+revision, `default branch "`+s.hub.branch+`"`, "GET /api/")
			if !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%v is no fs.ErrNotExist", err)
			}
		}
	})
}

func FuzzDescription(f *testing.F) {
	f.Add(`W/"`+strings.Repeat("A", 64)+`"`, "12", strings.Repeat("b", 40))
	f.Add("sha256:", "-1", "")
	f.Fuzz(func(t *testing.T, etag, size, oid string) {
		d := parseDescription(http.Header{"X-Linked-Etag": {etag}, "X-Linked-Size": {size}, "X-Xet-Hash": {oid}}, true)
		var m meanings
		m.oid.learn(oid, "a.json", []byte(size))
		m.etag.learn(d.etag, "a.json", []byte(size))
		if _, sum, _ := strings.Cut(m.checksum(oid, d), ":"); d.size < 0 || len(sum) > sha256Digits || !isHex(sum, len(sum)) {
			t.Errorf("the size is %d, and the checksum %q", d.size, sum)
		}
	})
}

func FuzzSiblings(f *testing.F) {
	f.Add(`[{"rfilename":"a/b"},{}]`)
	f.Fuzz(func(t *testing.T, siblings string) {
		if got := (modelInfo{Siblings: []byte(siblings)}).paths(); len(got) > maxSiblings {
			t.Errorf("%d paths", len(got))
		}
	})
}
