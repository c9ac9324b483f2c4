package mirror

import (
	"fmt"
	"testing"
	"time"
)

func TestFewNodesAtOnceGetSpareBytes(t *testing.T) {
	var r readers
	now := time.Unix(1_700_000_000, 0)
	r.count("leasing", 1, now)
	admitted := func(at time.Time) (n int) {
		for i := range 1000 {
			if r.admit(fmt.Sprint("node", i), at) {
				n++
			}
		}
		return n
	}
	if first, again := admitted(now), admitted(now.Add(time.Minute)); first != idleReaders || again != idleReaders {
		t.Errorf("beside a long request, %d and then %d nodes were admitted, want %d", first, again, idleReaders)
	}
	r.count("leasing", -1, now.Add(time.Minute))
	if n := admitted(now.Add(time.Hour)); n != idleReaders+1 || len(r.byNode) != n {
		t.Errorf("an idle mirror admits %d nodes, and remembers %d", n, len(r.byNode))
	}
}
