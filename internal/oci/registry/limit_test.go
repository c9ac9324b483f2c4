package registry

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// never is a rate at which a limiter gets no new tokens during a test. So the tokens that are gone are the bytes that
// were read.
const never = rate.Limit(1e-9)

// TestLimiterCountsBlobs: each byte of a blob takes one token.
func TestLimiterCountsBlobs(t *testing.T) {
	blob, desc := blobOf(10_000)
	limiter := rate.NewLimiter(never, 25_000)
	repo := serve(t, newApp(t), func(c *Config) { c.Limiter = limiter })
	if err := repo.Push(wait.Context(t), desc, bytes.NewReader(blob)); err != nil {
		t.Fatal(err)
	}
	other := *repo // shares the limiter
	for _, tc := range []struct {
		repo         *Repository
		off, n, left int64
	}{
		{repo, 0, 10_000, 15_000},
		{repo, 4_000, 1_000, 14_000},
		{&other, 0, 10_000, 4_000},
	} {
		body, err := tc.repo.OpenRange(wait.Context(t), desc, tc.off, tc.n)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(body)
		body.Close()
		if err != nil || !bytes.Equal(got, blob[tc.off:tc.off+tc.n]) {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
		if left := int64(limiter.Tokens()); left != tc.left {
			t.Errorf("%d bytes are left, want %d", left, tc.left)
		}
	}
}

// TestWaitForLimiter: a read that waits for the limiter ends with its context, and not before, although that has a
// deadline. The wait does not count as a stall.
func TestWaitForLimiter(t *testing.T) {
	blob, desc := blobOf(10_000)
	var asked atomic.Int32
	app := newApp(t)
	limiter := rate.NewLimiter(never, 4_000)
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			asked.Add(1)
		}
		app.ServeHTTP(w, r)
	}), func(c *Config) { c.Limiter = limiter })
	if err := repo.Push(wait.Context(t), desc, bytes.NewReader(blob)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(wait.Context(t))
	body, err := repo.OpenRange(ctx, desc, 100, 9_000)
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if n, err := io.ReadFull(body, make([]byte, 4_000)); n != 4_000 || err != nil {
		t.Fatalf("the burst: %d bytes, %v", n, err)
	}
	done := make(chan error)
	go func() {
		_, err := io.Copy(io.Discard, body)
		done <- err
	}()
	wait.For(t, "the reader waits for the limiter", func() bool { return limiter.Tokens() < 0 })
	cancel()
	if err := wait.Receive(t, "the reader ends", done); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("asked %d times", n)
	}
}
