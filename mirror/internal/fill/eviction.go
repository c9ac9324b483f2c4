package fill

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
)

const (
	// deliveryPause is how long a blob counts as busy after its last request, unless all of it was delivered. Nodes ask for
	// one piece at a time, so a blob often has no reader in the middle of a transfer.
	deliveryPause = time.Minute
	// unstoredFor is how long a blob that was evicted or has passed through stays off the disk. Nodes that are finishing
	// ask for single pieces again, and each of these requests would otherwise read the whole blob.
	unstoredFor = 2 * time.Minute
	// makeRoomTime is how long makeRoom waits until busy blobs are closed. Their readers stop at once, but a write to a
	// client that hangs takes longer.
	makeRoomTime = 5 * time.Second
)

// ErrMadeRoom is returned to the readers of a blob that is evicted.
var ErrMadeRoom = errors.New("the region's mirror needs the room of this blob on its disk; ask again, " +
	"and if this happens often, " + largerVolume)

// rank is the order in which blobs are evicted.
type rank int

const (
	idleOther rank = iota
	idleDesired
	busyOther
	busyDesired
	windowDesired
)

// occupant is a blob or a window that takes room on the disk.
type occupant struct {
	key      store.Key
	bytes    int64 // that its eviction frees
	rank     rank
	lastUsed time.Time
	fill     *fill // nil if the blob is closed
	isWindow bool
}

// DesiredBlobs returns the blobs of desired models.
func (c *Cache) DesiredBlobs() map[digest.Digest]bool {
	desired := map[digest.Digest]bool{}
	for _, blobs := range c.store.Pins() {
		for _, d := range blobs {
			desired[d] = true
		}
	}
	return desired
}

// isDesired reports whether a blob is among DesiredBlobs. A File never is, because its source can list any digest.
func isDesired(desired map[digest.Digest]bool, key store.Key) bool {
	return desired[key.Digest] && !isFile(key)
}

// mayEvict returns the highest rank that is evicted for a blob. Anybody who may read a blob can keep it busy, so desired
// models also evict other blobs that are busy.
func (c *Cache) mayEvict(key store.Key) rank {
	if isDesired(c.DesiredBlobs(), key) {
		return busyOther
	}
	return idleOther
}

// occupants returns everything that can be evicted.
func (c *Cache) occupants() (all []occupant) {
	desired, blobs, now := c.DesiredBlobs(), c.store.Blobs(), time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, blob := range blobs {
		o := occupant{key: blob.Key, bytes: blob.HeldBytes, rank: idleOther, lastUsed: blob.LastUsed}
		if blob.InUse {
			if o.fill = c.fills[blob.Key]; o.fill == nil || o.fill.openedWindow() != nil {
				continue // it is being closed
			}
			o.bytes, o.lastUsed = blob.Size, o.fill.lastUsed
			if o.fill.users > 0 || now.Sub(o.lastUsed) < deliveryPause && !o.fill.isDelivered() {
				o.rank = busyOther
			}
		}
		if isDesired(desired, o.key) {
			o.rank = map[rank]rank{idleOther: idleDesired, busyOther: busyDesired}[o.rank]
		}
		all = append(all, o)
	}
	for key, f := range c.fills {
		if w := f.openedWindow(); w != nil && w.onDisk {
			o := occupant{key: key, bytes: w.capacity, rank: busyOther, lastUsed: f.lastUsed, fill: f, isWindow: true}
			if isDesired(desired, key) {
				o.rank = windowDesired
			}
			all = append(all, o)
		}
	}
	return all
}

// bytesOf returns the size of the occupants up to a rank.
func bytesOf(all []occupant, limit rank) (sum int64) {
	for _, o := range all {
		if o.rank <= limit {
			sum += o.bytes
		}
	}
	return sum
}

// ErrNoSpareRoom means that a blob that no node needs yet should not be stored.
var ErrNoSpareRoom = errors.New("the mirror has no room for this model beside those that are desired or in use; it reads the model when nodes ask")

// CheckSpareRoom returns ErrNoSpareRoom unless a blob of `now` bytes fits at once, and `later` bytes fit when the current
// readers are done. Desired blobs stay in both cases.
func (c *Cache) CheckSpareRoom(now, later int64) error {
	if c.health.Err() != nil {
		return ErrNoSpareRoom
	}
	room, err := c.store.Headroom()
	if err != nil || room >= max(now, later) {
		return err
	}
	all := c.occupants()
	idle := room + bytesOf(all, idleOther)
	if busy := bytesOf(all, busyOther) - bytesOf(all, idleDesired); idle < now || idle+busy < later {
		return ErrNoSpareRoom
	}
	return nil
}

// chooseVictims returns the occupants up to a rank whose eviction frees `missing` bytes, or all of them if that is not
// enough. Within a rank, the least recently used one comes first.
func chooseVictims(all []occupant, missing int64, limit rank) (victims []occupant) {
	slices.SortFunc(all, func(a, b occupant) int { return cmp.Or(cmp.Compare(a.rank, b.rank), a.lastUsed.Compare(b.lastUsed)) })
	for _, o := range all {
		if missing <= 0 || o.rank > limit {
			break
		}
		victims = append(victims, o)
		missing -= o.bytes
	}
	return victims
}

// makeRoom evicts occupants up to a rank until size bytes are free. What the disk has of the blob `own` counts as free.
// If there cannot be enough room, it evicts nothing, and the error is store.ErrNoSpace. c.makingRoom is held.
func (c *Cache) makeRoom(ctx context.Context, size int64, limit rank, own store.Key) error {
	room, err := c.store.Headroom()
	if err != nil || room >= size {
		return err
	}
	all := c.occupants()
	if i := slices.IndexFunc(all, func(o occupant) bool { return o.key == own }); i >= 0 {
		size -= all[i].bytes
		all = slices.Delete(all, i, i+1)
	}
	if room+bytesOf(all, limit) < size {
		return store.ErrNoSpace
	}
	return c.evictAll(ctx, chooseVictims(all, size-room, limit), size)
}

// evictAll evicts the victims. If some are busy, it waits until `free` bytes are free, or for makeRoomTime.
func (c *Cache) evictAll(ctx context.Context, victims []occupant, free int64) error {
	busy := false
	for _, o := range victims {
		if err := c.evict(ctx, o); err != nil {
			return err
		}
		busy = busy || o.rank >= busyOther
	}
	for begun := time.Now(); busy && time.Since(begun) < makeRoomTime; {
		if room, err := c.store.Headroom(); err != nil || room >= free {
			return err
		}
		if err := retry.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// evict removes an occupant. A busy one is removed when its readers have left. An idle one stays if it has got a reader
// in the meantime.
func (c *Cache) evict(ctx context.Context, o occupant) error {
	closed := o.fill == nil || c.closeIfIdle(o.fill)
	switch {
	case closed:
		err := c.store.RemoveBlob(o.key)
		if errors.Is(err, store.ErrInUse) || errors.Is(err, store.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
	case o.rank >= busyOther:
		c.cancelFill(o.fill, ErrMadeRoom)
	default:
		return nil
	}
	c.noteUnstored(o.key)
	if !o.isWindow {
		c.metrics.EvictedBytes.Add(float64(o.bytes))
		c.log.InfoContext(ctx, "blob is evicted", slog.String("digest", o.key.Digest.String()), slog.Int64("bytes", o.bytes))
	}
	return nil
}

// Drop evicts those of the blobs that are neither desired nor in use.
func (c *Cache) Drop(ctx context.Context, blobs map[digest.Digest]bool) (err error) {
	c.makingRoom.Lock()
	defer c.makingRoom.Unlock()
	for _, o := range c.occupants() {
		if blobs[o.key.Digest] && o.rank == idleOther {
			err = errors.Join(err, c.evict(ctx, o))
		}
	}
	return err
}

// noteUnstored keeps a blob off the disk for unstoredFor. It does not extend that time, or a popular blob would never be
// stored again.
func (c *Cache) noteUnstored(key store.Key) {
	if !c.isUnstored(key) {
		c.unstored.Put(key, struct{}{}, time.Now())
	}
}

func (c *Cache) isUnstored(key store.Key) bool {
	_, _, fresh := c.unstored.Get(key, time.Now())
	return fresh
}

// createBlob creates a blob in the store, and makes room for it if necessary. If the blob has to pass through instead,
// isDiskFull is true for the error.
func (c *Cache) createBlob(ctx context.Context, spec store.Spec) (*store.Blob, error) {
	key := spec.Key()
	if c.isUnstored(key) || c.isDiskAvoided() {
		return nil, store.ErrNoSpace
	}
	if room, err := c.store.Headroom(); err == nil && room >= spec.Size {
		if blob, err := c.store.CreateBlob(ctx, spec); !errors.Is(err, store.ErrNoSpace) { // or another blob was faster
			return blob, err
		}
	}
	c.makingRoom.Lock()
	defer c.makingRoom.Unlock()
	if err := c.makeRoom(ctx, spec.Size, c.mayEvict(key), key); err != nil {
		return nil, err
	}
	return c.store.CreateBlob(ctx, spec)
}

// EnforceLimits evicts blobs until the quota and the free space are as configured, or none is left.
func (c *Cache) EnforceLimits(ctx context.Context) error {
	c.makingRoom.Lock()
	defer c.makingRoom.Unlock()
	room, err := c.store.Headroom()
	if err != nil || room >= 0 {
		return err
	}
	all := c.occupants()
	return c.evictAll(ctx, chooseVictims(all, -room, windowDesired), min(0, room+bytesOf(all, windowDesired)))
}
