package store

import (
	"errors"
	"os"
	"testing"
)

// TestScratch: a scratch file counts for the quota until it is closed, and a crash cannot leave it behind.
func TestScratch(t *testing.T) {
	s, err := Open(t.Context(), Config{Dir: t.TempDir(), Quota: 1000})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	f, err := s.CreateScratch(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.CreateScratch(t.Context(), 401); !errors.Is(err, ErrNoSpace) {
		t.Errorf("beyond the quota: %v", err)
	}
	if _, err := f.WriteAt([]byte("ab"), 599); err == nil {
		t.Error("a write passes the end")
	}
	if names, err := os.ReadDir(s.blobsDir); err != nil || len(names) > 0 {
		t.Errorf("files: %v, %v", names, err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if room, err := s.Headroom(); err != nil || room != 1000 {
		t.Errorf("room after Close: %d, %v", room, err)
	}
}
