package fill

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
)

const (
	// minRoom is how many bytes the disk must have for blobs. With less, it does not even hold the smallest window.
	minRoom = 4 << 20
	// fullFor is how long the disk counts as full after a write has failed, or a blob was refused.
	fullFor = time.Minute
)

// isDiskFull reports whether err means that the disk, or the mirror's share of it, has no room.
func isDiskFull(err error) bool {
	return errors.Is(err, store.ErrNoSpace) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// mustPass reports whether err means that the disk cannot take a blob, because it is full or fails.
func mustPass(err error) bool { return isDiskFull(err) || cachedisk.IsFailure(err) }

// isDiskAvoided reports whether new blobs and windows stay off the disk.
func (c *Cache) isDiskAvoided() bool {
	return c.health.Err() != nil || c.fullness.writeFailed(time.Now())
}

// fullness remembers failures for lack of room. The free space does not show all of them: a file system can run out of
// inodes, or have quotas.
type fullness struct {
	mu                   sync.Mutex
	failedWrite, refusal time.Time
}

func (f *fullness) noteFailedWrite(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failedWrite = now
}

func (f *fullness) noteRefusal(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refusal = now
}

func (f *fullness) writeFailed(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return now.Sub(f.failedWrite) < fullFor
}

func (f *fullness) refused(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return now.Sub(f.refusal) < fullFor
}

// largerVolume begins with a deletion, because Kubernetes refuses each change to the volumes of a StatefulSet.
const largerVolume = "give it a larger volume: in the cluster of the region, run kubectl delete statefulset,pvc -A " +
	"-l app.kubernetes.io/part-of=shoal,app.kubernetes.io/component=mirror, " +
	"then set the Helm value mirror.storage.size. The mirrors start empty"

// fullError says that the mirror has no room, and what to do. It is a store.ErrNoSpace.
type fullError struct {
	mirror   string // its name; it may be empty
	keepFree int64  // the reserve in bytes, if that is the cause
	quota    int64  // in bytes, if that is the cause
}

// Error implements error.
func (e *fullError) Error() string {
	text := strings.TrimSpace("the region's mirror "+e.mirror) + " has no room on its disk"
	switch {
	case e.quota > 0:
		return fmt.Sprintf("%s within --quota (%d MiB): raise the quota, and if necessary %s", text, e.quota>>20, largerVolume)
	case e.keepFree > 0:
		return fmt.Sprintf("%s, of which %d MiB have to stay free: lower --keep-free (the Helm value peer.keepFree, "+
			"if the mirror has no volume), or %s", text, e.keepFree>>20, largerVolume)
	}
	return fmt.Sprintf("%s: free the disk, or %s", text, largerVolume)
}

// Unwrap returns store.ErrNoSpace.
func (e *fullError) Unwrap() error { return store.ErrNoSpace }

// fullError returns the error for a mirror without room. It names the limit that is nearest.
func (c *Cache) fullError() error {
	e := &fullError{mirror: c.cfg.Name}
	free, freeErr := disk.Free(c.cfg.Dir)
	room, roomErr := c.store.Headroom()
	switch used := bytesOf(c.occupants(), windowDesired); {
	case freeErr != nil || roomErr != nil || free < minRoom:
	case c.cfg.Quota > 0 && c.cfg.Quota-used < free-c.cfg.KeepFree:
		e.quota = c.cfg.Quota
	case room < memoryWindow:
		e.keepFree = c.cfg.KeepFree
	}
	return e
}

// CheckRoom returns a *fullError if the mirror cannot store anything, even after it has evicted all blobs, or has just
// failed for lack of room. It returns a *cachedisk.Error if the disk fails.
func (c *Cache) CheckRoom(now time.Time) error {
	if err := c.health.Err(); err != nil {
		return err
	}
	if c.fullness.writeFailed(now) || c.fullness.refused(now) {
		return c.fullError()
	}
	room, err := c.store.Headroom()
	if err != nil || room >= minRoom {
		return c.health.Note(err)
	}
	for _, blob := range c.store.Blobs() {
		if room += blob.HeldBytes; blob.InUse {
			room += blob.Size - blob.HeldBytes
		}
	}
	for _, o := range c.occupants() {
		if o.isWindow {
			room += o.bytes
		}
	}
	if room < minRoom {
		return c.fullError()
	}
	return nil
}

// RefusesBlobs reports whether a blob was recently refused, because neither the disk nor the memory had room for its window.
func (c *Cache) RefusesBlobs(now time.Time) bool { return c.fullness.refused(now) }
