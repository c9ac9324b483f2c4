package mirror

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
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

func TestPreloadsLeaveTheMirrorToWaitingPods(t *testing.T) {
	var r readers
	now := time.Unix(1_700_000_000, 0)
	admitted := func() (n int) {
		for i := range 1000 {
			if r.admitPreload(fmt.Sprint("node", i), now) {
				n++
			}
		}
		return n
	}
	if n := admitted(); n != idleReaders {
		t.Errorf("%d preloads were admitted, want %d", n, idleReaders)
	}
	if !r.admit("waiting", now) {
		t.Error("preloads keep a waiting Pod from the mirror")
	}
	if n := admitted(); n > 0 {
		t.Errorf("%d preloads stay although the mirror is full", n)
	}
}

func TestMirrorIsBusyForPreloadsFirst(t *testing.T) {
	r := newRig(t)
	d, _ := r.push(5000)
	r.get(blobPath(d))
	for i := range idleReaders {
		r.mirror.readers.count(fmt.Sprint("node", i), 1, time.Now())
	}
	for purpose, want := range map[string]string{pullapi.ForPod: pullapi.Idle, pullapi.ForPreload: pullapi.Busy} {
		answer := r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.SpareHeader, purpose)
		if got := answer.header.Get(pullapi.SpareHeader); got != want {
			t.Errorf("the mirror answers %q to %q, want %q", got, purpose, want)
		}
	}
}
