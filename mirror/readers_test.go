package mirror

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/wait"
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

// The registry must not send a blob again only because a neighbour is slow.
func TestSpareOnlyWhatIsStored(t *testing.T) {
	r := newRig(t)
	d, _ := r.push(5000)
	spare := func() string {
		return r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.SpareHeader, "1").header.Get(pullapi.SpareHeader)
	}
	if got := spare(); got != "" || r.upstream.Sent(d) != 0 {
		t.Errorf("an empty mirror answers %q, and has read %d bytes", got, r.upstream.Sent(d))
	}
	r.get(blobPath(d))
	if got := spare(); got != pullapi.Idle {
		t.Errorf("a mirror with the blob answers %q", got)
	}
	for i := range idleReaders + 1 {
		r.mirror.readers.count(fmt.Sprint("node", i), 1, time.Now())
	}
	if got := spare(); got != pullapi.Busy {
		t.Errorf("a busy mirror answers %q", got)
	}
}
