package store_test

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
)

func TestReserveOutside(t *testing.T) {
	const huge = 1 << 55
	s := open(t, store.Config{})
	unused, next := small(t, 1), small(t, 2)
	fetch(t, s, unused)
	makeAvailable(t, s, "unused", unused)
	if missing, err := s.ReserveOutside(t.Context(), huge, huge); err != nil || missing < huge/2 {
		t.Errorf("%d bytes are missing: %v", missing, err)
	}
	if room, err := s.Headroom(); err != nil || room < 0 || len(s.Models()) != 1 {
		t.Errorf("after a refusal, the store has %v and room for %d bytes: %v", digests(s), room, err)
	}

	if missing, err := s.ReserveOutside(t.Context(), 1, huge); err != nil || missing != 0 {
		t.Fatalf("%d bytes are missing: %v", missing, err)
	}
	if _, err := s.CreateBlob(t.Context(), spec(next)); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("a blob takes reserved space: %v", err)
	}
	if _, err := s.ReserveOutside(t.Context(), 0, 0); err != nil {
		t.Fatal(err)
	}
	fetch(t, s, next)
}
