package background

import "github.com/hashicorp/golang-lru/v2/simplelru"

// Up to maxUnsaved changes with maxBytes bytes stay in memory. Most are notes: 100 models of 200 layers have 40,000.
const maxUnsaved = 1 << 16

// unsaved has the changes that the disk has refused. It forgets the least recently used ones first.
type unsaved struct {
	changes *simplelru.LRU[string, *change]
	bytes   *int
}

func newUnsaved() unsaved {
	u := unsaved{bytes: new(int)}
	u.changes, _ = simplelru.NewLRU(maxUnsaved, func(_ string, c *change) { *u.bytes -= len(c.content) }) // fails only without a size
	return u
}

// get returns nil if there is no such change.
func (u unsaved) get(name string) *change {
	c, _ := u.changes.Get(name)
	return c
}

func (u unsaved) add(name string, c *change) {
	u.changes.Remove(name)
	u.changes.Add(name, c)
	*u.bytes += len(c.content)
	for *u.bytes > maxBytes {
		u.changes.RemoveOldest()
	}
}
