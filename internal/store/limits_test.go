package store_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
)

func digests(s *store.Store) []digest.Digest {
	var all []digest.Digest
	for _, m := range s.Models() {
		all = append(all, m.Digest)
	}
	return all
}

func TestQuotaRemovesLeastRecentlyUsed(t *testing.T) {
	layers := []storetest.Layer{small(t, 1), small(t, 2), small(t, 3), small(t, 4)}
	cfg := store.Config{Dir: t.TempDir(), Quota: 3*layers[0].Size + 1000}
	s := open(t, cfg)
	for i, name := range []string{"a", "b", "c"} {
		fetch(t, s, layers[i])
		makeAvailable(t, s, name, layers[i])
	}
	for _, owner := range []string{"desired", "pod 1"} {
		if err := s.Pin(manifest("b"), owner); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Pin(manifest("a"), "pod 2"); err != nil {
		t.Fatal(err)
	}
	if err := s.Unpin(manifest("a"), "pod 2"); err != nil { // Unpin counts as a use, so c is the oldest now
		t.Fatal(err)
	}
	if err := s.Unpin(manifest("b"), "pod 1"); err != nil {
		t.Fatal(err)
	}

	s = reopen(t, s, cfg) // all of that was saved
	fetch(t, s, layers[3])
	if got, want := digests(s), []digest.Digest{manifest("a"), manifest("b")}; !slices.Equal(got, want) {
		t.Errorf("models %v, want %v", got, want)
	}
	if names, err := filepath.Glob(filepath.Join(cfg.Dir, "models", "by-name", "*")); err != nil || len(names) != 2 {
		t.Errorf("names %v, %v", names, err)
	}

	t.Run("no room", func(t *testing.T) {
		if _, err := s.CreateBlob(t.Context(), store.Spec{Digest: manifest("huge"), Size: cfg.Quota + 1}); !errors.Is(err, store.ErrNoSpace) {
			t.Errorf("larger than the quota: %v", err)
		}
		if len(s.Models()) != 2 {
			t.Error("models were removed for a blob that does not fit")
		}
		if err := s.Pin(manifest("a"), "pod"); err != nil {
			t.Fatal(err)
		}
		if err := s.Pin(layers[3].Digest, "pod"); err != nil {
			t.Fatal(err)
		}
		if _, err := s.CreateBlob(t.Context(), spec(layers[2])); !errors.Is(err, store.ErrNoSpace) {
			t.Errorf("all is pinned: %v", err)
		}
		if len(s.Blobs()) != 3 {
			t.Errorf("blobs: %v", s.Blobs())
		}
	})
}

func TestKeepFree(t *testing.T) {
	s := open(t, store.Config{KeepFree: 1 << 60})
	l := small(t, 1)
	if _, err := s.CreateBlob(t.Context(), spec(l)); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("create: %v", err)
	}
	if _, err := s.EnforceLimits(t.Context()); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("gc: %v", err)
	}
}

func TestReservation(t *testing.T) {
	a, b := small(t, 1), small(t, 2)
	s := open(t, store.Config{Quota: a.Size + b.Size - 1})
	first := create(t, s, spec(a)) // the space counts although nothing was written yet
	if _, err := s.CreateBlob(t.Context(), spec(b)); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("create: %v", err)
	}
	closeBlob(t, first) // nobody uses it any more, so it is removed
	second := create(t, s, spec(b))
	closeBlob(t, second)
}

func TestOpenModelStays(t *testing.T) {
	a, b := small(t, 1), small(t, 2)
	s := open(t, store.Config{Quota: a.Size + 1000})
	fetch(t, s, a)
	makeAvailable(t, s, "a", a)
	inUse := create(t, s, spec(a))
	defer closeBlob(t, inUse)
	if _, err := s.CreateBlob(t.Context(), spec(b)); !errors.Is(err, store.ErrNoSpace) || len(s.Models()) != 1 {
		t.Errorf("create: %v, models %v", err, s.Models())
	}
}

func TestOrphans(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s, old, young, used := open(t, cfg), small(t, 1), small(t, 2), small(t, 3)
	for _, l := range []storetest.Layer{old, young, used} {
		fetch(t, s, l)
	}
	makeAvailable(t, s, "m", used)
	past := time.Now().Add(-2 * time.Hour)
	for _, l := range []storetest.Layer{old, used} {
		if err := os.Chtimes(filepath.Join(folder(t, cfg.Dir, l), "blob.json"), past, past); err != nil {
			t.Fatal(err)
		}
	}
	s = reopen(t, s, cfg)
	freed, err := s.RemoveOrphans(t.Context(), time.Now().Add(-time.Hour), nil)
	if err != nil || len(freed.Blobs) != 1 || freed.Blobs[0].Digest != old.Digest || len(freed.Models) != 0 {
		t.Errorf("freed %v, %v", freed, err)
	}
	if err := s.RemoveBlob(store.LayerKey(used.Layer)); !errors.Is(err, store.ErrInUse) {
		t.Errorf("removal of a model's blob: %v", err)
	}
	if err := s.MakeUnavailable(manifest("m")); err != nil {
		t.Fatal(err)
	}
	if err := s.MakeUnavailable(manifest("m")); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("second withdrawal: %v", err)
	}
	checkFiles(t, makeAvailable(t, s, "m", used), used) // its blob was not removed
}

// TestReserve checks that space is reserved for all layers of a model or for none, and that layers
// of other models are not removed.
func TestReserve(t *testing.T) {
	shared := storetest.NewLayer(t, 1, map[string]int64{"config.json": 1 << 20})
	one, two := storetest.NewLayer(t, 2, map[string]int64{"model": 1 << 20}), storetest.NewLayer(t, 3, map[string]int64{"model": 1 << 20})
	s := open(t, store.Config{Quota: 2*one.Size + 1000})
	for _, l := range []storetest.Layer{shared, one} {
		fetch(t, s, l)
	}
	makeAvailable(t, s, "v1", shared, one)
	v2 := []store.Spec{spec(shared), spec(two)}
	if err := s.Pin(manifest("v1"), "desired"); err != nil {
		t.Fatal(err)
	}
	if err := s.Pin(manifest("v2"), "desired"); err != nil {
		t.Fatal(err)
	}
	if _, err := s.ReserveSpace(t.Context(), manifest("v2"), v2); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("there is no room: %v", err)
	}
	for name, c := range map[string]struct {
		layers []store.Spec
		spare  []digest.Digest
		fits   bool
	}{
		"beside v1":           {v2, nil, false},
		"instead of v1":       {v2, []digest.Digest{manifest("v1")}, true},
		"nothing of v1 comes": {[]store.Spec{spec(shared), spec(one)}, nil, true},
		"the limits hold":     {nil, nil, true},
	} {
		if lacking, err := s.MissingSpace(c.layers, 0, c.spare); err != nil || (lacking <= 0) != c.fits {
			t.Errorf("%s: %d bytes are missing, %v", name, lacking, err)
		}
	}

	if err := s.Unpin(manifest("v1"), "desired"); err != nil {
		t.Fatal(err)
	}
	release, err := s.ReserveSpace(t.Context(), manifest("v2"), v2)
	if err != nil {
		t.Fatal(err)
	}
	if blobs := s.Blobs(); len(s.Models()) != 0 || len(blobs) != 1 || blobs[0].Key.Digest != shared.Digest {
		t.Errorf("v2 needs the shared layer and the room of the other: %v", blobs)
	}
	if _, err := s.CreateBlob(t.Context(), spec(one)); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("the room is not kept for v2: %v", err)
	}
	if freed, err := s.RemoveOrphans(t.Context(), time.Now(), nil); err != nil || len(freed.Blobs) != 0 {
		t.Errorf("freed %v, %v", freed, err)
	}
	release()
	if freed, err := s.RemoveOrphans(t.Context(), time.Now(), nil); err != nil || len(freed.Blobs) != 1 || freed.Bytes != shared.Size {
		t.Errorf("freed %v, %v", freed, err)
	}
}
