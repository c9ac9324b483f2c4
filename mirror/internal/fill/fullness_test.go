package fill

import (
	"errors"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// TestFailedWrite: after a write has failed for lack of room, the disk is left alone for a while, although it seems to
// have room.
func TestFailedWrite(t *testing.T) {
	dir := t.TempDir()
	blobs, err := store.Open(t.Context(), store.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer blobs.Close()
	c, now := New(Config{Dir: dir, Store: blobs, RangeSize: 1}), time.Now()
	c.fullness.noteFailedWrite(now)
	spec := store.Spec{Digest: digest.FromString("a"), Size: 1}
	if _, err := c.createBlob(t.Context(), spec); !isDiskFull(err) {
		t.Errorf("storing a blob: %v", err)
	}
	if w, err := c.createWindow(t.Context(), &fill{key: spec.Key()}, upstreams.BlobInfo{Size: 1}); err != nil || w.onDisk {
		t.Errorf("its window: %+v, %v", w, err)
	}
	if during, after := c.CheckRoom(now), c.CheckRoom(now.Add(fullFor)); !errors.Is(during, store.ErrNoSpace) || after != nil {
		t.Errorf("at once: %v; later: %v", during, after)
	}
}
