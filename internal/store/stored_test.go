package store_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
)

// An unpacked model stays available if its record has neither a stamp nor a sum.
func TestRecordWithoutSum(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s := open(t, cfg)
	tree := built(t, s, func() {})
	_, err := s.MakeUnpackedAvailable(t.Context(), tree)
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(cfg.Dir, "records", tree.Digest.Encoded()+".json")
	record, err := os.ReadFile(file)
	old := regexp.MustCompile(`,\s*"(stamp|sum)":\s*"[^"]*"`).ReplaceAll(record, nil)
	if err := errors.Join(err, os.WriteFile(file, old, 0o644)); err != nil || len(old) == len(record) {
		t.Fatalf("%s: %v", record, err)
	}
	s = open(t, cfg)
	if _, err := os.Stat(filepath.Join(cfg.Dir, "models", "by-name", "built", "small")); err != nil {
		t.Error(err)
	}
	if right, err := s.VerifyUnpacked(t.Context(), tree.Digest); err != nil || !right {
		t.Errorf("the files are right: %t, %v", right, err)
	}
}
