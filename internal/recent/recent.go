// Package recent has a map with a limited size whose values get stale after a while. The mirror and nodes use it to
// remember answers. Clients choose the keys, so without a limit they could fill the memory.
package recent

import (
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

// Map remembers values by key. Create it with New. It is safe for concurrent use. Unlike the
// library's expiring cache, it starts no goroutine, and still returns a value that is stale.
type Map[K comparable, V any] struct {
	keep time.Duration
	of   *lru.Cache[K, entry[V]]
}

type entry[V any] struct {
	value V
	at    time.Time
}

// New returns a Map for up to limit values. keep is how long a value stays fresh.
func New[K comparable, V any](keep time.Duration, limit int) *Map[K, V] {
	of, _ := lru.New[K, entry[V]](max(limit, 1)) // it fails only for a smaller limit
	return &Map[K, V]{keep, of}
}

// Put sets the value of key. If the map is full, it evicts the oldest value.
func (m *Map[K, V]) Put(key K, value V, now time.Time) { m.of.Add(key, entry[V]{value, now}) }

// Get returns the value of key. known is false if there is none, and fresh is false if it is stale.
func (m *Map[K, V]) Get(key K, now time.Time) (value V, known, fresh bool) {
	e, known := m.of.Peek(key)
	return e.value, known, known && now.Sub(e.at) < m.keep
}

// Delete removes key.
func (m *Map[K, V]) Delete(key K) { m.of.Remove(key) }

// Clear removes all keys.
func (m *Map[K, V]) Clear() { m.of.Purge() }
