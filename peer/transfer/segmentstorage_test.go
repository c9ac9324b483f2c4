package transfer

import (
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestSegmentStorage runs the suite for swarm.Storage on segments of raw blobs. The store's pieces are as long as the
// swarm's, or longer.
func TestSegmentStorage(t *testing.T) {
	for name, c := range map[string]struct{ size, off, n int64 }{
		"equal pieces":                {24<<20 + 12345, 16 << 20, 8<<20 + 12345},
		"longer pieces on disk":       {272<<20 + 12345, 256 << 20, 16<<20 + 12345},
		"not at a piece of the store": {96 << 20, 16 << 20, 2<<20 + 12345},
	} {
		t.Run(name, func(t *testing.T) {
			s := peertest.OpenStore(t, t.TempDir(), 0)
			t.Cleanup(func() {
				if err := s.Close(); err != nil {
					t.Error(err)
				}
			})
			var made int
			storetest.Run(t, func(t *testing.T) storetest.Opened {
				made++
				b, err := s.CreateBlob(wait.Context(t), store.Spec{Digest: digest.FromString(name + strconv.Itoa(made)), Size: c.size})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() {
					if err := b.Close(); err != nil {
						t.Error(err)
					}
					if err := s.RemoveBlob(b.Key()); err != nil {
						t.Error(err)
					}
				})
				return storetest.Opened{Storage: newSegmentStorage(b, c.off, c.n), Size: c.n, PieceLength: model.PieceLength(c.n)}
			})
		})
	}
}

// TestSegmentAfterRestart: after a restart, a segment has the pieces that are in complete pieces of the store.
func TestSegmentAfterRestart(t *testing.T) {
	const size, off, n = 272 << 20, 256 << 20, 16 << 20
	s := peertest.OpenStore(t, t.TempDir(), 0)
	defer func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	b, err := s.CreateBlob(wait.Context(t), store.Spec{Digest: digest.FromString("blob"), Size: size})
	if err != nil {
		t.Fatal(err)
	}
	seg := newSegmentStorage(b, off, n)
	inner := int(b.PieceLength() / seg.length)
	if inner < 2 {
		t.Fatalf("the store's pieces have %d bytes, the segment's %d: the test shows nothing", b.PieceLength(), seg.length)
	}
	for i := range inner + 1 { // one complete piece of the store, and a part of the next
		if err := seg.MarkPiece(i); err != nil {
			t.Fatal(err)
		}
	}
	again := newSegmentStorage(b, off, n)
	for i := range inner + 1 {
		if again.Have(i) != (i < inner) {
			t.Errorf("after the restart, the segment has piece %d: %t", i, again.Have(i))
		}
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
}
