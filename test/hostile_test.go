package test

import (
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// maxAnonymous limits the memory of a node without the page cache, even if a hostile peer attacks it.
const maxAnonymous = 150 << 20

// Three nodes get a model although a hostile peer claims to have all of it.
func TestHostilePeers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for i, c := range []struct {
		name   string
		dial   bool
		attack func(*evil, *evilConn)
		long   bool
	}{
		{"garbage", false, garbage, false},
		{"never sends", false, silent, false},
		{"a byte a second", false, trickle, true},
		{"hangs up", false, func(*evil, *evilConn) {}, true},
		{"floods with requests", true, flood, true},
		{"malformed messages", true, malformed, false},
		{"blocks nobody asked for", true, unasked, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.long {
				tier.Long(t)
			}
			t.Parallel()
			r := newRegion(t, 3, func(c *registryserver.Config) { c.UplinkBytesPerSecond = tier.Pick[int64](6<<20, 12<<20) })
			image, files := r.addModel()
			e := r.evil(i+1, image, "v1", "", c.dial, c.attack)
			defer e.stop()
			r.setDesired("v1")
			r.awaitFiles(image, files, r.Nodes...)
			for _, n := range r.Nodes {
				got, err := probe.AnonymousMemory(n.Pid())
				if err != nil {
					t.Fatal(err)
				}
				if got > maxAnonymous {
					t.Errorf("%s uses %d MiB of anonymous memory", n.Name, got>>20)
				}
			}
			if e.conns.Load() == 0 {
				t.Error("no node has connected to the hostile peer: the test shows nothing")
			}
			// Each node bans the peer after its first wrong piece. Layers that are downloaded in parallel can get one each.
			if sent := e.sent.Load(); sent > 8<<20 {
				t.Errorf("the nodes received %d bytes of garbage", sent)
			}
		})
	}
}

// A certificate of another role gives no access to the swarm. What its owner announces does not delay a transfer.
func TestWrongRole(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 2)
	image, files := r.addAnyModel()
	e := r.evil(1, image, "v1", "tracker", true, silent)
	r.setDesired("v1")
	r.awaitFiles(image, files, r.Nodes...)
	if n := e.conns.Load(); n != 0 {
		t.Errorf("%d connections of a tracker's certificate reached the swarm", n)
	}
}
