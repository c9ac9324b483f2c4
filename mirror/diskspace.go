package mirror

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/store"
)

const (
	// limitsEvery is how often the mirror checks Config.Quota and Config.KeepFree.
	limitsEvery = 5 * time.Second
	// maxManifests is how many bytes the manifestStore may use. With a small quota it is less. Half of it is for notes
	// about who may read what: 262,144 notes, enough for 10 clusters with 100 models of 200 layers. If a note is missing,
	// the registry is asked again.
	maxManifests = 2 << 30
)

// manifestQuota returns how many bytes of the quota are for manifests.
func manifestQuota(quota int64) int64 {
	if quota <= 0 {
		return maxManifests
	}
	return min(maxManifests, quota/10)
}

// enforceLimitsLoop removes blobs when the disk gets too full, until ctx ends. Other programs may fill the disk, too.
func (m *Mirror) enforceLimitsLoop(ctx context.Context) {
	tick := time.NewTicker(limitsEvery)
	defer tick.Stop()
	for failed := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		err := m.enforceLimits(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			m.log.WarnContext(ctx, "the disk is fuller than it should be, and only blobs of desired models are left: free space, or give the mirror a larger disk", slog.Any("error", err))
		}
		failed = err != nil
	}
}

// enforceLimits removes blobs until the quota and the free space are as configured.
func (m *Mirror) enforceLimits(ctx context.Context) error {
	_, err := m.store.EnforceLimits(ctx)
	if errors.Is(err, store.ErrNoSpace) && m.closeIdleBlobs(0) {
		_, err = m.store.EnforceLimits(ctx)
	}
	return err
}

const (
	// makeRoomTime is how long the fill of a desired blob waits until other blobs are closed. Their readers stop at
	// once, but a write to a client that hangs takes longer. If the wait times out, the node retries.
	makeRoomTime = 5 * time.Second
	// makeRoomEvery is the shortest time between two attempts to make room for one blob by closing others. That blob may
	// be too large for the disk.
	makeRoomEvery = time.Minute
)

// errMadeRoom is returned to the readers of a blob that is evicted to make room for a desired model.
var errMadeRoom = errors.New("the mirror's disk is full, and a desired model needs the room; ask again, or ask the registry itself")

// createBlob creates a blob in the store, and makes room for it if necessary. The store removes no blob that is in
// use, and anybody who may read a blob can keep it in use. So if a desired model needs the room, all blobs that no
// desired model needs are closed.
func (m *Mirror) createBlob(ctx context.Context, spec store.Spec) (*store.Blob, error) {
	blob, err := m.store.CreateBlob(ctx, spec)
	if errors.Is(err, store.ErrNoSpace) && m.closeIdleBlobs(0) {
		blob, err = m.store.CreateBlob(ctx, spec)
	}
	if !errors.Is(err, store.ErrNoSpace) || !m.closeUndesired(spec.Key()) {
		return blob, err
	}
	for begun := time.Now(); errors.Is(err, store.ErrNoSpace) && time.Since(begun) < makeRoomTime; {
		if err := retry.Sleep(ctx, 50*time.Millisecond); err != nil {
			return nil, err
		}
		blob, err = m.store.CreateBlob(ctx, spec)
	}
	return blob, err
}

// closeUndesired ends the use of all blobs that no desired model needs, if a desired model needs the blob `key`. It
// reports whether there were such blobs.
func (m *Mirror) closeUndesired(key store.Key) bool {
	desired, now := map[digest.Digest]bool{}, time.Now()
	for _, blobs := range m.store.Pins() {
		for _, d := range blobs {
			desired[d] = true
		}
	}
	if _, _, recently := m.madeRoom.Get(key, now); recently || !desired[key.Digest] {
		return false
	}
	m.madeRoom.Put(key, struct{}{}, now)
	m.mu.Lock()
	var closed []*fill
	for at, f := range m.fills {
		if f.users == 0 || f.stop == nil || desired[at.Digest] {
			continue
		}
		closed = append(closed, f)
		delete(m.fills, at)
		f.stop(errMadeRoom)
	}
	m.mu.Unlock()
	for _, f := range closed {
		f.endIfComplete(errMadeRoom)
	}
	return len(closed) > 0
}
