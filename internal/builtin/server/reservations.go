package server

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/text/words"
)

const (
	// reservationTime is how long an interrupted upload keeps its space and its progress.
	reservationTime = 24 * time.Hour
	// maxReservations limits the unfinished uploads of one namespace.
	maxReservations = 64
	// maxReservedBytes keeps sums from overflowing.
	maxReservedBytes = 1 << 50
	// metadataShare is the part of an image's size that is added for its hashes, file table and manifests.
	metadataShare = 1000
	// refusalTime is how long a refusal is remembered. The hub repeats a refused packing every minute.
	refusalTime = 10 * time.Minute
	maxRefusals = 4096
)

// reservation is an upload that was announced and has not ended. It is stored as JSON.
type reservation struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	// Until is the size that the repository will have in the end, in bytes. Start is its size at the beginning.
	Start int64 `json:"start"`
	Until int64 `json:"until"`

	used time.Time
}

type reservationKey struct{ repository, tag string }

// reservations decides which uploads fit. Each reservation is a file, so that it outlasts a restart.
type reservations struct {
	layout layout
	space
	// refused has the bytes that refused reservations have asked for.
	refused *recent.Map[reservationKey, int64]

	mu  sync.Mutex
	all map[reservationKey]*reservation
}

func loadReservations(ctx context.Context, l layout, free space, now time.Time) (*reservations, error) {
	r := &reservations{layout: l, space: free, all: map[reservationKey]*reservation{}}
	r.refused = recent.New[reservationKey, int64](refusalTime, maxRefusals)
	names, err := l.files.List(ctx, reservationsDir)
	if unlessMissing(err) != nil {
		return nil, err
	}
	for _, name := range names {
		if err := r.load(ctx, name, now); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// load reads the file of a reservation, if it exists.
func (r *reservations) load(ctx context.Context, name string, now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	raw, err := r.layout.files.GetContent(ctx, name)
	if err != nil {
		return unlessMissing(err)
	}
	found := &reservation{used: now}
	if json.Unmarshal(raw, found) != nil || name != r.fileOf(found.key()) {
		return r.layout.deleteFile(ctx, name) // its upload starts again
	}
	r.all[found.key()] = found
	return nil
}

func (r *reservation) key() reservationKey { return reservationKey{r.Repository, r.Tag} }

func (r *reservations) fileOf(key reservationKey) string {
	return path.Join(reservationsDir, fmt.Sprintf("%x.json", sha256.Sum256([]byte(key.repository+":"+key.tag))))
}

// noRoom returns the refusal for something that does not fit. builtin.IsFull knows it by its status.
func (s space) noRoom(what string) error {
	return &refusal{http.StatusInsufficientStorage, "DENIED", what + ": delete models, " + s.advice() +
		", or name a registry in spec.targets.registries"}
}

// checkRoom returns a refusal if size more bytes may not be stored.
func (r *reservations) checkRoom(size int64) error {
	room, err := r.room()
	if err == nil && size > room {
		return r.noRoom(r.full)
	}
	return err
}

// reserve adds or renews a reservation for size bytes, including those that it has received already.
func (r *reservations) reserve(ctx context.Context, key reservationKey, size int64, now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	stored, err := r.layout.bytesOf(ctx, key.repository)
	if err != nil {
		return err
	}
	next := &reservation{Repository: key.repository, Tag: key.tag, Start: stored, used: now}
	if old := r.all[key]; old != nil {
		next.Start = min(old.Start, stored)
	} else if r.countNeighbours(key.repository) >= maxReservations {
		return &refusal{http.StatusForbidden, "DENIED", fmt.Sprintf(
			"the namespace has %d unfinished uploads: finish them, or delete their ModelDistributions", maxReservations)}
	}
	next.Until = next.Start + size + size/metadataShare
	room, err := r.roomBesides(ctx, key)
	if err != nil {
		return err
	}
	if missing := next.Until - stored; missing > max(room, 0) {
		r.refused.Put(key, missing, now)
		return r.noRoom(fmt.Sprintf("the model needs %s, and there is room for %s", words.Bytes(missing), words.Bytes(max(room, 0))))
	}
	raw, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := r.layout.rememberTag(ctx, key.repository, key.tag); err != nil {
		return err
	}
	if err := r.layout.files.PutContent(ctx, r.fileOf(key), raw); err != nil {
		return err
	}
	r.all[key] = next
	r.refused.Delete(key)
	return nil
}

// lacks returns how much more room a refused reservation needs now, or 0.
func (r *reservations) lacks(ctx context.Context, key reservationKey) (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	missing, _, isRefused := r.refused.Get(key, time.Now())
	if !isRefused {
		return 0, nil
	}
	room, err := r.roomBesides(ctx, key)
	return max(missing-room, 0), err
}

// countNeighbours counts the reservations in the namespace of a repository; r.mu is held.
func (r *reservations) countNeighbours(repository string) (n int) {
	namespace, _, _ := strings.Cut(repository, "/")
	for key := range r.all {
		if strings.HasPrefix(key.repository, namespace+"/") {
			n++
		}
	}
	return n
}

// roomBesides returns the room that the other reservations leave; r.mu is held.
func (r *reservations) roomBesides(ctx context.Context, key reservationKey) (int64, error) {
	var awaited int64
	for other, reserved := range r.all {
		if other == key {
			continue
		}
		stored, err := r.layout.bytesOf(ctx, other.repository)
		if err != nil {
			return 0, err
		}
		awaited += max(reserved.Until-stored, 0)
	}
	room, err := r.room()
	return room - awaited, err
}

// end removes a reservation, if it exists.
func (r *reservations) end(ctx context.Context, key reservationKey) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.remove(ctx, key)
}

func (r *reservations) remove(ctx context.Context, key reservationKey) error {
	if err := r.layout.deleteFile(ctx, r.fileOf(key)); err != nil {
		return err
	}
	delete(r.all, key)
	return nil
}

// noteUse renews the reservations of a repository.
func (r *reservations) noteUse(repository string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, reserved := range r.all {
		if key.repository == repository {
			reserved.used = now
		}
	}
}

// expire removes the reservations that were not used for reservationTime, and reports whether there were any.
func (r *reservations) expire(ctx context.Context, now time.Time) (removed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, reserved := range r.all {
		limit := reservationTime
		if builtin.IsRecordTag(key.tag) { // the hub writes a record in seconds, and may not come back to it
			limit = time.Minute
		}
		if now.Sub(reserved.used) > limit {
			removed, err = true, errors.Join(err, r.remove(ctx, key))
		}
	}
	return removed, err
}

// has reports whether a repository has a known reservation.
func (r *reservations) has(repository string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key := range r.all {
		if key.repository == repository {
			return true
		}
	}
	return false
}

// hasRecord reports whether the hub is writing a builtin.RecordTag into a repository.
func (r *reservations) hasRecord(repository string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key := range r.all {
		if key.repository == repository && builtin.IsRecordTag(key.tag) {
			return true
		}
	}
	return false
}

// lookUp reads the reservations of some tags by their names. The list at the start may have lacked them.
func (r *reservations) lookUp(ctx context.Context, repository string, tags []string, now time.Time) error {
	for _, tag := range tags {
		if err := r.load(ctx, r.fileOf(reservationKey{repository, tag}), now); err != nil {
			return err
		}
	}
	return nil
}

// serveReservation answers registry.Repository.Reserve and EndReservation.
func (s *Server) serveReservation(w http.ResponseWriter, r *http.Request, to target) (err error) {
	ctx := context.WithoutCancel(r.Context()) // a client that leaves must not end a collection
	key := reservationKey{to.repository, to.tag}
	switch r.Method {
	case http.MethodDelete:
		err = s.reservations.end(ctx, key)
		s.noteGarbage()
	case http.MethodPut:
		size, parseErr := strconv.ParseInt(r.URL.Query().Get("bytes"), 10, 64)
		if parseErr != nil || size < 0 || size > maxReservedBytes {
			return &refusal{http.StatusBadRequest, "SIZE_INVALID", "give the size of the image as ?bytes=NUMBER, up to 1 PiB"}
		}
		s.collectIfDue(ctx) // a model that was just deleted must not count
		s.links.RLock()
		err = s.reservations.reserve(ctx, key, size, time.Now())
		s.noteChange(to.repository)
		s.links.RUnlock()
	default:
		return &refusal{http.StatusMethodNotAllowed, "UNSUPPORTED", "a reservation takes PUT and DELETE"}
	}
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}
