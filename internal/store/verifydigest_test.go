package store_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// A model becomes available while the sha256 of its layer is postponed. The sha256 follows afterwards.
func TestPostponedDigest(t *testing.T) {
	var postponed atomic.Bool
	postponed.Store(true)
	asked := make(chan struct{}, 1000)
	postpone := func() bool {
		asked <- struct{}{}
		return postponed.Load()
	}
	s, l := open(t, store.Config{PostponeDigests: postpone}), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	for i := range b.NumPieces() {
		put(t, b, l, i)
	}
	checkFiles(t, makeAvailable(t, s, "model", l), l)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { // VerifyDigest asks again and again
		for range b.NumPieces() + 3 {
			<-asked
		}
		cancel()
	}()
	if err := b.VerifyDigest(ctx); !errors.Is(err, context.Canceled) || b.Verified() {
		t.Fatalf("verified: %t, %v", b.Verified(), err)
	}
	postponed.Store(false)
	if err := b.VerifyDigest(wait.Context(t)); err != nil || !b.Verified() {
		t.Errorf("verified: %t, %v", b.Verified(), err)
	}
}

// A tar ends with zeros. If they are cut off, the store restores them, and the failed read is no error.
func TestCutThatLosesNoByte(t *testing.T) {
	for name, use := range map[string]func(*testing.T, *store.Store, *store.Blob, storetest.Layer){
		"sha256": func(t *testing.T, _ *store.Store, b *store.Blob, _ storetest.Layer) {
			b.PostponeDigest(func() bool { return false })
			if err := b.VerifyDigest(wait.Context(t)); err != nil || !b.Verified() {
				t.Errorf("verified: %t, %v", b.Verified(), err)
			}
		},
		"headers": func(t *testing.T, s *store.Store, _ *store.Blob, l storetest.Layer) {
			checkFiles(t, makeAvailable(t, s, "model", l), l)
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := store.Config{Dir: t.TempDir(), PostponeDigests: func() bool { return true }}
			s, l := open(t, cfg), small(t, 1)
			b := create(t, s, spec(l))
			defer closeBlob(t, b)
			put(t, b, l)
			skeleton := filepath.Join(folder(t, cfg.Dir, l), "skeleton")
			info, err := os.Stat(skeleton)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.Truncate(skeleton, info.Size()-1); err != nil {
				t.Fatal(err)
			}
			use(t, s, b, l)
		})
	}
}
