package gossip

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
)

// Limits for what other peers can make this node store, read and send. memberlist refuses a state of more than 20 MiB.
const (
	maxPeers = 16384 // three clusters of the largest size that Kubernetes supports
	// maxInventory is how many swarms one peer can be in. A blob without a pieces root has a swarm for each of its segments
	// (model.SegmentLength), so this is enough for 8 TB.
	maxInventory = 32768
	maxKnown     = 4 << 20 // swarms of all peers together; each takes 8 bytes
	maxState     = 8 << 20 // bytes of a state that is read
	sentState    = 1 << 20 // bytes of a state that is sent; the next one contains other inventories
)

// prefix is the first 8 bytes of the sha256 of a swarm's key. A collision between two swarms only costs a wasted
// connection. Gossip does not carry the key itself, because it contains the pieces root, which admits a node to the
// swarm.
type prefix uint64

func prefixOf(key string) prefix {
	sum := sha256.Sum256([]byte(key))
	return prefix(binary.BigEndian.Uint64(sum[:]))
}

// inventory is the list of swarms in which a peer takes part.
type inventory struct {
	version int64
	swarms  []prefix // sorted
	// relayed means that the inventory came from another peer. Everyone who has the gossip's key could have invented
	// it.
	relayed bool
}

func newInventory(version int64, keys []string) inventory {
	inv := inventory{version: version, swarms: make([]prefix, 0, min(len(keys), maxInventory))}
	for _, key := range keys[:min(len(keys), maxInventory)] {
		inv.swarms = append(inv.swarms, prefixOf(key))
	}
	slices.Sort(inv.swarms)
	return inv
}

// wireInventory is the JSON form of an inventory. Keys has 8 bytes for each prefix, big endian, sorted.
type wireInventory struct {
	Name    string `json:"n"`
	Version int64  `json:"i"`
	Keys    []byte `json:"k"`
}

func (inv inventory) wire(name string) wireInventory {
	w := wireInventory{Name: name, Version: inv.version, Keys: make([]byte, 0, 8*len(inv.swarms))}
	for _, p := range inv.swarms {
		w.Keys = binary.BigEndian.AppendUint64(w.Keys, uint64(p))
	}
	return w
}

func (w wireInventory) parse() (inventory, error) {
	if len(w.Keys)%8 != 0 || len(w.Keys) > 8*maxInventory {
		return inventory{}, fmt.Errorf("inventory of %.100q: %d bytes", w.Name, len(w.Keys))
	}
	inv := inventory{version: w.Version, swarms: make([]prefix, 0, len(w.Keys)/8)}
	for k := w.Keys; len(k) > 0; k = k[8:] {
		inv.swarms = append(inv.swarms, prefix(binary.BigEndian.Uint64(k)))
	}
	slices.Sort(inv.swarms)
	return inv, nil
}

// inventories are the inventories of the other peers.
type inventories struct {
	mu     sync.Mutex
	byName map[string]inventory
	known  int // swarms in all of them
}

// merge stores the inventory of a peer if it is newer than the known one. An inventory from the peer itself also
// replaces a relayed one with the same version. If the peers have too many swarms together, the largest inventories are
// removed.
func (s *inventories) merge(name string, inv inventory) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName = map[string]inventory{}
	}
	if old, known := s.byName[name]; known && old.version >= inv.version && (inv.relayed || !old.relayed) {
		return
	}
	s.removeLocked(name)
	s.byName[name] = inv
	s.known += len(inv.swarms)
	for s.known > maxKnown {
		var largest string
		for other, inv := range s.byName {
			if len(inv.swarms) > len(s.byName[largest].swarms) {
				largest = other
			}
		}
		s.removeLocked(largest)
	}
}

func (s *inventories) remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(name)
}

// removeLocked removes an inventory. s.mu is held.
func (s *inventories) removeLocked(name string) {
	s.known -= len(s.byName[name].swarms)
	delete(s.byName, name)
}

// version returns the version of a peer's inventory, or 0 if it is not known. own means that the inventory came from
// the peer itself.
func (s *inventories) version(name string) (version int64, own bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	inv, known := s.byName[name]
	return inv.version, known && !inv.relayed
}

func (s *inventories) contains(name string, p prefix) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := slices.BinarySearch(s.byName[name].swarms, p)
	return ok
}

// encodeState returns a state that contains the inventory `own` and those of other peers. If they do not all fit, it
// chooses a random subset of the others.
func (s *inventories) encodeState(own wireInventory) []byte {
	all := []wireInventory{own}
	size := len(own.Keys)
	s.mu.Lock()
	names := slices.Collect(maps.Keys(s.byName))
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		w := s.byName[name].wire(name)
		if size += len(w.Keys) + len(name) + 64; size > sentState {
			break
		}
		all = append(all, w)
	}
	s.mu.Unlock()
	raw, err := json.Marshal(all)
	if err != nil {
		return nil // strings, numbers and bytes always have a JSON form
	}
	return raw
}

// parseState reads a state from another peer. It returns the inventories for which accept returns true.
func parseState(raw []byte, accept func(name string, version int64) bool) (map[string]inventory, error) {
	if len(raw) > maxState {
		return nil, fmt.Errorf("state of %d bytes, the limit is %d", len(raw), maxState)
	}
	from := json.NewDecoder(bytes.NewReader(raw))
	if _, err := from.Token(); err != nil { // [
		return nil, err
	}
	out := map[string]inventory{}
	for from.More() { // one after another, because millions of empty inventories would take much memory
		var w wireInventory
		if err := from.Decode(&w); err != nil {
			return nil, err
		}
		if !accept(w.Name, w.Version) {
			continue
		}
		inv, err := w.parse()
		if err != nil {
			return nil, err
		}
		inv.relayed = true
		out[w.Name] = inv
	}
	return out, nil
}
