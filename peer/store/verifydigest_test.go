package store_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/store"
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
	s, l := open(t, store.Config{PostponeDigests: &postpone}), small(t, 1)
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
