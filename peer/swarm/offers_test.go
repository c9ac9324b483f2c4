package swarm

import (
	"testing"
	"time"
)

// A piece is stuck if pieces that were requested later have arrived. A piece that was not requested yet is not stuck.
func TestOvertakenPieceIsStuck(t *testing.T) {
	o := newOffers(4)
	now := time.Unix(1_700_000_000, 0)
	for p := range 4 {
		o.add("peer", p)
		o.want(p, now)
	}
	o.addRequest(0, now) // the peer does not send it
	for range 3 {
		now = now.Add(OvertakenAfter)
		o.addRequest(1, now)
	}
	o.received(1)
	o.addRequest(2, now)
	if got := o.stuck(now, OrphanAfter, now); len(got) != 1 || got[0] != 0 {
		t.Errorf("stuck pieces: %v, want piece 0", got)
	}
}

// The library gets time to finish its pieces after it has begun the last one. A holder that
// trickles does not extend that time.
func TestHalfDonePieceIsNotOverdue(t *testing.T) {
	o := newOffers(2)
	first := time.Unix(1_700_000_000, 0)
	second := first.Add(time.Minute)
	o.want(0, first)
	o.want(1, first)
	o.addRequest(0, first)
	o.addRequest(1, second)
	o.addRequest(1, second.Add(time.Second))
	for before, want := range map[time.Time]uint{second.Add(-1): 0, second: 2} {
		if got := o.overdue(before, true).Count(); got != want {
			t.Errorf("%d pieces are overdue at %v, want %d", got, before.Sub(first), want)
		}
	}
}
