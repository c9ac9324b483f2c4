package store_test

import (
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// storeUnhashed writes a whole layer, and closes it without asking for its sha256.
func storeUnhashed(t *testing.T, s *store.Store, l storetest.Layer) store.Key {
	t.Helper()
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	return b.Key()
}

func scrubStored(t *testing.T, s *store.Store, key store.Key) ([]int, error) {
	t.Helper()
	b, err := s.OpenBlob(t.Context(), key)
	noError(t, err)
	defer closeBlob(t, b)
	return b.Scrub(wait.Context(t))
}

// The full check computes an unknown sha256, and the result survives a restart.
func TestScrubComputesDigest(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir(), DigestsOnDemand: true}
	s, l := open(t, cfg), small(t, 1)
	key := storeUnhashed(t, s, l)
	if _, err := s.OpenVerified(t.Context(), l.Digest); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("before the check: %v", err)
	}
	if wrong, err := scrubStored(t, s, key); err != nil || len(wrong) > 0 {
		t.Fatalf("wrong pieces %v, %v", wrong, err)
	}
	r, err := reopen(t, s, cfg).OpenVerified(t.Context(), l.Digest)
	noError(t, err)
	closeBlob(t, r)
}

// Wrong pieces say nothing about the manifest. After their repair, the sha256 is right.
func TestDamageIsNoContradiction(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir(), DigestsOnDemand: true}
	s, l := open(t, cfg), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	skeleton := folder(t, cfg.Dir, l) + "/skeleton"
	info, err := os.Stat(skeleton)
	noError(t, err)
	noError(t, os.WriteFile(skeleton, make([]byte, info.Size()), 0o644))
	noError(t, os.Chtimes(skeleton, info.ModTime(), info.ModTime()))
	if wrong, err := b.Scrub(wait.Context(t)); err != nil || len(wrong) == 0 {
		t.Fatalf("wrong pieces %v, %v", wrong, err)
	}
	put(t, b, l)
	if wrong, err := b.Scrub(wait.Context(t)); err != nil || len(wrong) > 0 || !b.Verified() {
		t.Errorf("wrong pieces %v, verified %t, %v", wrong, b.Verified(), err)
	}
}

// The full check withdraws a model whose digest and root disagree, even if nobody has its layer open.
func TestScrubFindsContradiction(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir(), DigestsOnDemand: true}
	s, lie := open(t, cfg), small(t, 2)
	actual := lie.Digest
	lie.Digest = small(t, 1).Digest
	key := storeUnhashed(t, s, lie)
	tree := makeAvailable(t, s, "lie", lie)
	if found, err := s.FindLayer(t.Context(), lie.Digest, lie.Size); err != nil || found.Key() != key {
		t.Errorf("before the check: found %s, %v", found.Key(), err)
	}
	_, err := scrubStored(t, s, key)
	if corrupt, ok := errors.AsType[*store.CorruptError](err); !ok || corrupt.Actual != actual {
		t.Errorf("the check says: %v", err)
	}
	if _, err := os.Stat(tree); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the model is still available: %v", err)
	}
	if _, err := reopen(t, s, cfg).FindLayer(t.Context(), lie.Digest, lie.Size); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("after a restart: %v", err)
	}
}

// A layer with a wrong file table must not stand in for its digest: its transfer would fail each pull.
func TestFindLayerChecksHeaders(t *testing.T) {
	s, lie := open(t, store.Config{DigestsOnDemand: true}), small(t, 1)
	lie.Files = slices.Clone(lie.Files)
	lie.Files[0].Path = "a/EMPTY"
	storeUnhashed(t, s, lie)
	if _, err := s.FindLayer(t.Context(), lie.Digest, lie.Size); !errors.Is(err, store.ErrNotFound) {
		t.Error(err)
	}
}
