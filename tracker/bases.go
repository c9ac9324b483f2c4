package tracker

import (
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/internal/delta"
)

// bases has what each caller's next changes build on (package delta). It is only a cache: a caller
// whose entry is missing sends everything again.
type bases[T any] struct {
	mu      sync.Mutex
	entries map[nodeID]base[T]
}

type base[T any] struct {
	value   T
	version string
	at      time.Time
}

// take removes and returns the value that a request builds on. So only one request at a time has it.
func (b *bases[T]) take(id nodeID, step delta.Step) (empty T, err error) {
	if err := checkName(`the version in "to"`, step.Version); err != nil || step.Base == "" {
		return empty, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	found := b.entries[id]
	if found.version != step.Base {
		return empty, refuse(http.StatusConflict, "the base is not known: send everything again")
	}
	delete(b.entries, id)
	return found.value, nil
}

// put stores a caller's entry, unless `limit` others have one.
func (b *bases[T]) put(id nodeID, entry base[T], limit int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.entries == nil {
		b.entries = map[nodeID]base[T]{}
	}
	delete(b.entries, id)
	if len(b.entries) < limit {
		b.entries[id] = entry
	}
}

// peek returns a caller's value, which must not be modified.
func (b *bases[T]) peek(id nodeID) T {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entries[id].value
}

func (b *bases[T]) expire(before time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.entries, func(_ nodeID, e base[T]) bool { return e.at.Before(before) })
}
