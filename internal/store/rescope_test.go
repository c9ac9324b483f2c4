package store_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
)

// TestRescope adds scopes to blobs of an earlier version. Their model stays available, even if
// Rescope is interrupted.
func TestRescope(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s := open(t, cfg)
	tree := built(t, s, func() {})
	at, err := s.MakeUnpackedAvailable(t.Context(), tree)
	if err != nil {
		t.Fatal(err)
	}
	syncStore(t, s)
	before, err := os.Stat(filepath.Join(at, "layer"))
	if err != nil {
		t.Fatal(err)
	}
	records, err := filepath.Glob(filepath.Join(cfg.Dir, "records", "*.json"))
	if err != nil || len(records) != 1 {
		t.Fatal(records, err)
	}
	record, err := os.ReadFile(records[0])
	if err != nil {
		t.Fatal(err)
	}
	old := filepath.Join(cfg.Dir, "blobs", blobFolder(t, cfg.Dir))
	kept := t.TempDir()
	if err := os.CopyFS(kept, os.DirFS(old)); err != nil {
		t.Fatal(err)
	}
	scope := func(size int64) string { return fmt.Sprint(size) }
	check := func(after string) {
		t.Helper()
		key := tree.Layers[0]
		key.Scope = scope(1 << 20)
		if all := s.Blobs(); len(all) != 1 || all[0].Key != key || !all[0].Verified {
			t.Errorf("%s: blobs %+v, want %s", after, all, key)
		}
		if all := s.Models(); len(all) != 1 || len(all[0].Layers) != 1 || all[0].Layers[0] != key {
			t.Errorf("%s: models %+v", after, all)
		}
		if now, err := os.Stat(filepath.Join(at, "layer")); err != nil || !os.SameFile(before, now) {
			t.Errorf("%s: the model has another file: %v", after, err)
		}
	}
	if err := s.Rescope(scope); err != nil {
		t.Fatal(err)
	}
	check("it was called")
	// Undo the last steps: the old folder and the old record exist again.
	if err := errors.Join(s.Close(), os.CopyFS(old, os.DirFS(kept)), os.WriteFile(records[0], record, 0o644)); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(old, "data")
	if err := errors.Join(os.Remove(data), os.Link(filepath.Join(at, "layer"), data)); err != nil {
		t.Fatal(err)
	}
	s = open(t, cfg)
	if err := s.Rescope(scope); err != nil {
		t.Fatal(err)
	}
	check("it was cut off")
	s = reopen(t, s, cfg)
	check("a restart")
}
