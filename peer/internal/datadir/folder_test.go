package datadir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// makePeerFolder creates the folder of a peer that has a model.
func makePeerFolder(t *testing.T, dir string) {
	t.Helper()
	if err := Claim(dir); err != nil {
		t.Fatal(err)
	}
	s, err := store.Open(wait.Context(t), store.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	for name, size := range map[string]int{"certs/tls.key": 10, "node/desired.json": 10, "blobs/x/data": 1 << 20} {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, make([]byte, size), 0o444); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Link(filepath.Join(dir, "blobs", "x", "data"), filepath.Join(dir, "models", "data")); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestRemoveFolder(t *testing.T) {
	for name, c := range map[string]struct {
		before string // what exists before the peer
		later  string // a file that somebody else creates while the peer works
		keep   bool
		after  string // what exists afterwards
	}{
		"created by the peer":   {after: ""},
		"existed before":        {before: "a/shoal/", after: "a a/shoal"},
		"with a file of others": {later: "theirs", after: "a a/shoal a/shoal/theirs"},
		"with another key":      {later: "certs/ca.key", after: "a a/shoal a/shoal/certs"},
		"a disk of its own":     {before: "a/shoal/lost+found/", after: "a a/shoal a/shoal/lost+found"},
		"its parent existed":    {before: "a/other", after: "a a/other"},
		"models are kept":       {keep: true, after: "a a/shoal a/shoal/.shoal-peer a/shoal/blobs a/shoal/lock a/shoal/models a/shoal/node a/shoal/records"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			if c.before != "" {
				if err := os.MkdirAll(filepath.Join(root, filepath.Dir(c.before)), 0o755); err != nil {
					t.Fatal(err)
				}
				if !strings.HasSuffix(c.before, "/") {
					if err := os.WriteFile(filepath.Join(root, c.before), nil, 0o644); err != nil {
						t.Fatal(err)
					}
				}
			}
			dir := filepath.Join(root, "a", "shoal")
			makePeerFolder(t, dir)
			if c.later != "" {
				if err := os.WriteFile(filepath.Join(dir, c.later), nil, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if bytes, err := Remove(wait.Context(t), dir, c.keep); err != nil || bytes != 1<<20 {
				t.Errorf("%d bytes of models, %v", bytes, err)
			}
			var found []string
			for _, pattern := range []string{"*", "*/*", "*/*/*"} {
				names, _ := filepath.Glob(filepath.Join(root, pattern))
				for _, n := range names {
					found = append(found, strings.TrimPrefix(n, root+"/"))
				}
			}
			if got := strings.Join(found, " "); len(got) != len(c.after) || !containsAll(got, c.after) {
				t.Errorf("%q is left, want %q", got, c.after)
			}
			if c.keep {
				return
			}
			if _, err := Remove(wait.Context(t), dir, false); (err != nil) != (c.later != "") {
				t.Errorf("the second time: %v", err)
			}
		})
	}
}

// TestRemoveFolderKeepsImages: the built-in registry may have the only copy of a model. An empty one is removed.
func TestRemoveFolderKeepsImages(t *testing.T) {
	for file, stays := range map[string]bool{
		"data/registry/docker/registry/v2/repositories/a/m/_manifests/tags/v1/current/link": true,
		"data/registry/docker/registry/v2/repositories/a/tags/_uploads/1/data":              false,
	} {
		dir := filepath.Join(t.TempDir(), "shoal")
		makePeerFolder(t, dir)
		name := filepath.Join(dir, RegistryDir, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := Remove(wait.Context(t), dir, false); err != nil {
				t.Fatal(err)
			}
		}
		for name, want := range map[string]bool{name: stays, dir: stays, filepath.Join(dir, "blobs"): false} {
			if _, err := os.Stat(name); (err == nil) != want {
				t.Errorf("%s should stay: %t, %v", name, want, err)
			}
		}
		if err := Claim(dir); err != nil {
			t.Errorf("the next peer refuses the folder: %v", err)
		}
	}
}

func containsAll(text, words string) bool {
	for w := range strings.FieldsSeq(words) {
		if !strings.Contains(" "+text+" ", " "+w+" ") {
			return false
		}
	}
	return true
}

// TestClaimFolder: a peer refuses a folder with files of others, because it could remove them.
func TestClaimFolder(t *testing.T) {
	for name, c := range map[string]struct {
		before string // names in the folder
		refuse string // what the error names
	}{
		"empty":                        {},
		"a disk of its own":            {before: "lost+found/"},
		"the node's certificate":       {before: "certs/ certs/tls.crt"},
		"an interrupted claim":         {before: ".shoal-tmp-1"},
		"the same, of an old version":  {before: ".shoal-peer.tmp"},
		"an empty claim":               {before: ".shoal-peer blobs/"},
		"of a peer before claims":      {before: "blobs/ lock models/by-name/ records/ node/"},
		"models of the user":           {before: "models/mine/", refuse: "such as models: choose"},
		"blobs and models of the user": {before: "blobs/ models/mine/", refuse: "such as blobs: choose"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for n := range strings.FieldsSeq(c.before) {
				at, err := filepath.Join(dir, n), error(nil)
				if strings.HasSuffix(n, "/") {
					err = os.MkdirAll(at, 0o755)
				} else {
					err = os.WriteFile(at, nil, 0o644)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			err := Claim(dir)
			if (err != nil) != (c.refuse != "") || err != nil && !strings.Contains(err.Error(), c.refuse) {
				t.Fatalf("%v, want %q", err, c.refuse)
			}
			claim, _ := os.ReadFile(filepath.Join(dir, claimFile))
			if want := map[bool]string{true: "0\n"}[c.refuse == ""]; string(claim) != want {
				t.Errorf("the claim is %q, want %q", claim, want)
			}
		})
	}
}

// TestRemoveFolderEmptyClaim: an earlier version could leave an empty claim after a power failure.
func TestRemoveFolderEmptyClaim(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shoal")
	makePeerFolder(t, dir)
	if err := os.Truncate(filepath.Join(dir, claimFile), 0); err != nil {
		t.Fatal(err)
	}
	if _, err := Remove(wait.Context(t), dir, false); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v is left, %v", left, err)
	}
}

// TestRemoveFolderOfOthers: the folder of a mirror has the same files, and is not removed.
func TestRemoveFolderOfOthers(t *testing.T) {
	dir := t.TempDir()
	s, err := store.Open(wait.Context(t), store.Config{Dir: dir}) // that of a mirror
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Remove(wait.Context(t), dir, false); err == nil {
		t.Error("a mirror's folder was removed")
	}
	if _, err := os.Stat(filepath.Join(dir, "blobs")); err != nil {
		t.Error(err)
	}
}

// TestRemoveFolderWaits: nothing is removed while a peer still runs.
func TestRemoveFolderWaits(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shoal")
	makePeerFolder(t, dir)
	lock, err := store.Lock(dir)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), 2*lockRetry)
	defer stop()
	if _, err := Remove(ctx, dir, false); err == nil {
		t.Error("the folder of a running peer was removed")
	}
	if _, err := os.Stat(filepath.Join(dir, "blobs", "x", "data")); err != nil {
		t.Error(err)
	}
	time.AfterFunc(2*lockRetry, func() { _ = lock.Close() })
	if _, err := Remove(wait.Context(t), dir, false); err != nil {
		t.Error(err)
	}
}
