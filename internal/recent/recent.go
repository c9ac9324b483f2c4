// Package recent has a map with a limited size whose values get stale after a while. The mirror and nodes use it to
// remember answers. Clients choose the keys, so without a limit they could fill the memory.
package recent

import (
	"sync"
	"time"
)

// Map remembers values by key. Create it with New. It is safe for concurrent use.
type Map[K comparable, V any] struct {
	keep time.Duration
	max  int

	mu sync.Mutex
	of map[K]entry[V]
}

type entry[V any] struct {
	value V
	at    time.Time
}

// New returns a Map for up to limit values. keep is how long a value stays fresh.
func New[K comparable, V any](keep time.Duration, limit int) *Map[K, V] {
	return &Map[K, V]{keep: keep, max: limit, of: map[K]entry[V]{}}
}

// Put sets the value of key. If the map is full, Put evicts all stale values. In the same pass, it evicts arbitrary
// fresh values until an eighth of the map is free, so that such scans are rare.
func (m *Map[K, V]) Put(key K, value V, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.of[key]; !known && len(m.of) >= m.max {
		for old, e := range m.of {
			if now.Sub(e.at) >= m.keep || len(m.of) >= m.max-m.max/8 {
				delete(m.of, old)
			}
		}
	}
	m.of[key] = entry[V]{value, now}
}

// Get returns the value of key. known is false if there is none, and fresh is false if it is stale.
func (m *Map[K, V]) Get(key K, now time.Time) (value V, known, fresh bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, known := m.of[key]
	return e.value, known, known && now.Sub(e.at) < m.keep
}

// Delete removes key.
func (m *Map[K, V]) Delete(key K) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.of, key)
}

// Clear removes all keys.
func (m *Map[K, V]) Clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.of)
}
