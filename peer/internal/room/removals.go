package room

import (
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// This file prevents loops of download and removal. The node remembers each image that it has removed for lack of room,
// also across restarts. removal.check is the one rule for when it fetches the image again.

const (
	// MinRefetchWait is how long room has to last at least. The kubelet removes images every five minutes.
	MinRefetchWait = 10 * time.Minute
	// DefaultMaxRefetchWait is the default of peer.Config.MaxRefetchWait. It outlasts the pauses of a daily job.
	DefaultMaxRefetchWait = 2 * settledAfter
	// settledAfter is how long a model has to stay until its removals are forgotten.
	settledAfter = 24 * time.Hour
	// keepRemoval is how long a removal is remembered if the node should not have the model any more. Meanwhile, the
	// tracker may choose the node again.
	keepRemoval = 7 * 24 * time.Hour
)

// removal is what the node remembers of an image that it has removed for lack of room. "Room" is how many bytes are
// left within the store's limits once the node has the image. So the bytes of the image itself never count as room.
type removal struct {
	// At is when the image was last removed, or came back.
	At     time.Time `json:"at"`
	IsBack bool      `json:"isBack,omitempty"`
	// Margin is the room that the image needs to come back: a tenth of its size, and its second copy in containerd,
	// which the removal has freed too.
	Margin int64 `json:"margin"`
	// Copy is the part of Margin that only an image volume needs.
	Copy int64 `json:"copy,omitempty"`
	// Wait is how long that room has to last. It is 0 after the first removal.
	Wait time.Duration `json:"wait,omitempty"`
	// RoomSince is since when there has been that room without a break. It is zero while there is not.
	RoomSince time.Time `json:"roomSince,omitzero"`
	// MostRoom is the most room that the node has seen after the image came back. It has proved to be too little.
	MostRoom int64 `json:"mostRoom,omitempty"`
}

// check returns an nodereport.NoRoomError unless something has changed since the removal. These are the changes:
//
//   - After the first removal: there is room for the Margin. Something else must have freed it.
//   - After a further removal, such room is known to come and go. It counts when it has lasted twice as long as the last
//     time, or at once if it exceeds MostRoom by the Margin.
//   - A Pod waits for the model. The caller then does not ask.
//   - The model has another image, which has no removal. Or it has another kind of volume, and needs no Copy.
//
// Example: a job fills the disk for 10 minutes of every hour. The model comes back after the first run, and is removed
// again 50 minutes later. From then on, the room would have to last for 100 minutes, so there is no third download.
func (r *removal) check(room int64, now time.Time, maxWait time.Duration) error {
	r.observe(room, now)
	until := r.RoomSince.Add(min(r.Wait, maxWait))
	switch {
	case r.IsBack:
		return nil
	case room < r.Margin:
		return nodereport.NoRoomError{Missing: r.Margin - room, Removed: true}
	case now.Before(until) && room < r.MostRoom+r.Margin:
		return nodereport.NoRoomError{Missing: r.MostRoom + r.Margin - room, Removed: true, Until: until}
	}
	r.MostRoom = max(r.MostRoom, room)
	return nil
}

// observe notes how much room there is.
func (r *removal) observe(room int64, now time.Time) {
	switch {
	case r.IsBack:
		r.MostRoom = max(r.MostRoom, room)
	case room < r.Margin:
		r.RoomSince = time.Time{}
	case r.RoomSince.IsZero():
		r.RoomSince = now
	}
}

// removals has the removals of a node. It is safe for concurrent use.
type removals struct {
	saved state.Folder
	log   *slog.Logger

	mu         sync.Mutex
	byManifest map[digest.Digest]removal
	unsaved    bool
}

func loadRemovals(saved state.Folder, log *slog.Logger) *removals {
	all := &removals{saved: saved, log: log, byManifest: map[digest.Digest]removal{}}
	var loaded map[digest.Digest]removal
	if err := saved.Load(state.RemovalsFile, &loaded); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read which models were removed for lack of room: they are fetched when they fit", "error", err)
		return all
	}
	for manifest, r := range loaded {
		if !r.IsBack {
			r.RoomSince = time.Time{} // nobody has watched the disk meanwhile
		}
		all.byManifest[manifest] = r
	}
	return all
}

// noteRemoval records that an image of `size` bytes is removed for lack of room, together with a second copy of
// `copyBytes`.
func (all *removals) noteRemoval(manifest digest.Digest, size, copyBytes int64, now time.Time) {
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known := all.byManifest[manifest]
	switch {
	case !known:
	case r.IsBack:
		r.Wait = max(MinRefetchWait, r.Wait, 2*now.Sub(r.RoomSince))
	default: // several models have the image
		copyBytes = max(copyBytes, r.Copy)
	}
	all.byManifest[manifest] = removal{
		At: now, Margin: size/10 + copyBytes, Copy: copyBytes, Wait: r.Wait, MostRoom: r.MostRoom,
	}
	all.save()
}

// noteReturn records that the node fetches an image. It does nothing unless the image was removed.
func (all *removals) noteReturn(manifest digest.Digest, now time.Time) {
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known := all.byManifest[manifest]
	if !known || r.IsBack {
		return
	}
	if r.IsBack, r.At = true, now; r.RoomSince.IsZero() {
		r.RoomSince = now
	}
	all.byManifest[manifest] = r
	all.save()
}

// get returns the removal of an image, if there is one.
func (all *removals) get(manifest digest.Digest) (r removal, known bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known = all.byManifest[manifest]
	return r, known
}

// check calls removal.check.
func (all *removals) check(manifest digest.Digest, room int64, now time.Time, maxWait time.Duration) error {
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known := all.byManifest[manifest]
	if !known {
		return nil
	}
	err := r.check(room, now, maxWait)
	all.byManifest[manifest] = r
	return err
}

// observe notes the room of the images that the node should have, and forgets old removals.
func (all *removals) observe(rooms map[digest.Digest]int64, now time.Time) {
	all.mu.Lock()
	defer all.mu.Unlock()
	before := len(all.byManifest)
	maps.DeleteFunc(all.byManifest, func(manifest digest.Digest, r removal) bool {
		_, wanted := rooms[manifest]
		return r.IsBack && now.Sub(r.At) > settledAfter || !wanted && now.Sub(r.At) > keepRemoval
	})
	for manifest, r := range all.byManifest {
		if room, wanted := rooms[manifest]; wanted {
			r.observe(room, now)
		} else if !r.IsBack {
			r.RoomSince = time.Time{}
		}
		all.byManifest[manifest] = r
	}
	if all.unsaved || len(all.byManifest) != before {
		all.save()
	}
}

// save writes the removals. On a full disk that fails, and observe tries again. all.mu is held.
func (all *removals) save() {
	err := all.saved.Save(state.RemovalsFile, all.byManifest)
	if err != nil && !all.unsaved {
		all.log.Warn("cannot save for a restart which models were removed for lack of room", "error", err)
	}
	all.unsaved = err != nil
}
