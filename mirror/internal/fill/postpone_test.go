package fill

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// TestPostponedDigest begins with a busy mirror whose node reads ranges, and changes one thing.
func TestPostponedDigest(t *testing.T) {
	work := func(c *Cache) { c.load.noteMoved(busyRate*runtime.GOMAXPROCS(0), time.Now()) }
	for name, test := range map[string]struct {
		change    func(*Cache, *fill)
		postponed bool
	}{
		"another range":              {func(_ *Cache, f *fill) { f.wait(t.Context(), 0, 1, false) }, true},
		"a reader of the whole blob": {func(_ *Cache, f *fill) { f.wait(t.Context(), 0, 2, true) }, false},
		"no reader yet":              {func(_ *Cache, f *fill) { f.readInParts.Store(false) }, false},
		"a node got wrong bytes":     {func(c *Cache, f *fill) { c.hurryDigest(f.key) }, false},
		"the disk has room":          {func(c *Cache, _ *fill) { c.load.addUnverified(99, 100) }, true},
		"the disk is nearly full":    {func(c *Cache, _ *fill) { c.load.addUnverified(99, 99) }, false},
		"the nodes are done":         {func(*Cache, *fill) { time.Sleep(time.Second) }, false},
		"busy for too long":          {func(c *Cache, _ *fill) { time.Sleep(maxPostponed); work(c) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, f := New(Config{}), newFill(store.Key{}, upstreams.Repository{})
				c.load.addUnverified(1, 1)
				c.fills[f.key], f.complete = f, true
				f.readInParts.Store(true)
				work(c)
				test.change(c, f)
				if got := c.isDigestPostponed(f); got != test.postponed {
					t.Errorf("postponed: %v", got)
				}
			})
		})
	}
}
