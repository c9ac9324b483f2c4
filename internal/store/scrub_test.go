package store_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// test/disks has the tests in which the disk and the page cache differ.

func TestScrub(t *testing.T) {
	for name, c := range map[string]struct {
		file string
		at   int64
		want []int
	}{
		"nothing is wrong":  {},
		"in a large file":   {"model.safetensors", 600_000, []int{1}},
		"in a partial page": {"model.safetensors", 1<<20 + 12344, []int{2}},
		"in a tiny file":    {"a/tiny", 2, []int{0}},
	} {
		t.Run(name, func(t *testing.T) {
			s, l := open(t, store.Config{}), small(t, 1)
			b := create(t, s, spec(l))
			defer closeBlob(t, b)
			put(t, b, l) // and not synced
			if tree := makeAvailable(t, s, "m", l); c.file != "" {
				flip(t, filepath.Join(tree, c.file), c.at)
			}
			if wrong, err := b.Scrub(t.Context()); err != nil || !slices.Equal(wrong, c.want) {
				t.Errorf("wrong pieces: %v, %v; want %v", wrong, err, c.want)
			}
			if fetched := put(t, b, l); !slices.Equal(fetched, c.want) {
				t.Errorf("fetched %v again", fetched)
			}
			noError(t, b.VerifyDigest(wait.Context(t)))
		})
	}
}

// pausingPacer holds all hashing until it is resumed. It lets the syncer pass, whose calls have a deadline.
type pausingPacer struct {
	paused, resume chan struct{}
	awaited        atomic.Bool
	calls          atomic.Int64
}

func openPaced(t *testing.T) (*store.Store, *pausingPacer) {
	p := &pausingPacer{paused: make(chan struct{}, 100), resume: make(chan struct{})}
	return open(t, store.Config{Pacer: p, Awaited: p.awaited.Load}), p
}

func (p *pausingPacer) WaitBackground(ctx context.Context, _ int) error {
	if _, isSyncer := ctx.Deadline(); isSyncer {
		return nil
	}
	p.calls.Add(1)
	p.paused <- struct{}{}
	select {
	case <-p.resume:
	case <-ctx.Done():
	}
	return ctx.Err()
}

func TestPausedHashingDelaysNoMount(t *testing.T) {
	s, pacer := openPaced(t)
	l := small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	wait.Receive(t, "the sha256 pauses", pacer.paused)
	tree := makeAvailable(t, s, "m", l)
	scrubbed := make(chan error, 1)
	go func() {
		_, err := b.Scrub(t.Context())
		scrubbed <- err
	}()
	wait.Receive(t, "the full check pauses", pacer.paused)

	noError(t, os.Chtimes(filepath.Join(tree, "model.safetensors"), time.Time{}, time.Unix(1, 0)))
	if wrong, err := b.VerifyChanged(wait.Context(t)); err != nil || len(wrong) > 0 {
		t.Errorf("a touched file: %v, %v", wrong, err)
	}
	checkFiles(t, makeAvailable(t, s, "m", l), l)

	pacer.awaited.Store(true)
	noError(t, b.VerifyDigest(wait.Context(t)))
	if calls := pacer.calls.Load(); calls != 2 {
		t.Errorf("the sha256 was paced %d times while a Pod waited", calls-2)
	}
	close(pacer.resume)
	noError(t, wait.Receive(t, "the end of the full check", scrubbed))
	if pacer.calls.Load() == 2 {
		t.Error("the full check, for which nobody waits, has stopped yielding")
	}
}

// The full check is slow. A piece that is repaired before it ends must not withdraw the model again.
func TestRepairDuringScrub(t *testing.T) {
	s, pacer := openPaced(t)
	pacer.awaited.Store(true) // only the full check pauses
	l := small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	noError(t, b.VerifyDigest(wait.Context(t)))
	file := filepath.Join(makeAvailable(t, s, "m", l), "model.safetensors")
	scrub := func(beforeRead func(n int)) (reads int, wrong []int) {
		ended := make(chan error, 1)
		go func() {
			var err error
			wrong, err = b.Scrub(t.Context())
			ended <- err
		}()
		for {
			select {
			case err := <-ended:
				noError(t, err)
				return reads, wrong
			case <-pacer.paused:
				reads++
				beforeRead(reads)
				pacer.resume <- struct{}{}
			}
		}
	}
	last, _ := scrub(func(int) {})
	flip(t, file, 600_000)
	var repaired []int
	_, wrong := scrub(func(n int) {
		if n == last {
			_, err := b.VerifyPieces(wait.Context(t))
			noError(t, err)
			repaired = put(t, b, l)
		}
	})
	if len(repaired) != 1 || len(wrong) > 0 || !b.Complete() {
		t.Errorf("after the repair of %v, the full check reports %v", repaired, wrong)
	}
	flip(t, file, 600_000)
	if _, wrong := scrub(func(int) {}); !slices.Equal(wrong, repaired) {
		t.Errorf("after new damage, the full check reports %v, want %v", wrong, repaired)
	}
}

func TestRawDigestIsNotPaced(t *testing.T) {
	s, pacer := openPaced(t)
	close(pacer.resume)
	b := rawBlob(t, s, make([]byte, 5<<20))
	defer closeBlob(t, b)
	if calls := pacer.calls.Load(); calls != 0 {
		t.Errorf("the sha256 was paced %d times", calls)
	}
	if wrong, err := b.Scrub(t.Context()); err != nil || len(wrong) > 0 || pacer.calls.Load() != 5 {
		t.Errorf("the full check of 5 MiB was paced %d times: %v, %v", pacer.calls.Load(), wrong, err)
	}
}

// The sha256 takes several steps for a piece of 2 MiB.
func TestDigestOfLongPieces(t *testing.T) {
	content := make([]byte, 257<<20+1<<19+5)
	storetest.Fill(content[:5<<20], 1)
	b := create(t, open(t, store.Config{}), store.Spec{Digest: digest.FromBytes(content), Size: int64(len(content))})
	defer closeBlob(t, b)
	_, err := b.WriteAt(content[:5<<20], 0) // the rest is a hole
	for i := range b.NumPieces() {
		err = errors.Join(err, b.MarkPiece(i))
	}
	if err := errors.Join(err, b.VerifyDigest(wait.Context(t))); err != nil || b.PieceLength() != 2<<20 {
		t.Errorf("pieces of %d bytes: %v", b.PieceLength(), err)
	}
}
