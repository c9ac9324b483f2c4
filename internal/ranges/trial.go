package ranges

import "time"

const (
	// trialTime is the interval over which a Trial measures a rate.
	trialTime = 200 * time.Millisecond
	// mirrorGain is how much faster a download has to be with the mirror.
	mirrorGain = 1.25
	// A choice is kept for firstHold, and twice as long each time that it was the better one, up to maxHold.
	firstHold, maxHold = time.Second, 30 * time.Second
	// trialForgets is after how long without a call a Trial starts again.
	trialForgets = 2 * time.Second
)

// Trial decides whether a node fetches from the mirror what its neighbours also have. That helps if they are slow, and
// is a waste if the node's own link is the limit. Only trying tells the two apart, so a Trial changes its choice for a
// moment from time to time. It begins with the mirror, because a Pod is waiting. The zero value is usable.
type Trial struct {
	on     bool
	trying bool    // the choice was just changed
	before float64 // the rate with the other choice
	hold   time.Duration
	next   time.Time // of the next try

	start         time.Time // of the interval
	mirror, nodes int64     // the totals at that time
}

// UseMirror returns the choice. mirror and nodes are the bytes that the node has ever received from them.
func (t *Trial) UseMirror(mirror, nodes int64, now time.Time) bool {
	took := now.Sub(t.start)
	if took > trialForgets {
		*t = Trial{on: true, hold: firstHold, next: now.Add(firstHold), start: now, mirror: mirror, nodes: nodes}
		return true
	}
	if took < trialTime {
		return t.on
	}
	fromNodes := float64(nodes-t.nodes) / took.Seconds()
	rate := fromNodes + float64(mirror-t.mirror)/took.Seconds()
	t.start, t.mirror, t.nodes = now, mirror, nodes
	switch {
	case t.trying:
		t.decide(rate, now)
	// Neighbours that keep up with the mirror may be enough, so the first try need not wait.
	case !now.Before(t.next), t.on && t.hold == firstHold && 3*fromNodes > rate:
		t.on, t.trying, t.before = !t.on, true, rate
	}
	return t.on
}

func (t *Trial) decide(rate float64, now time.Time) {
	with, without := rate, t.before
	if !t.on {
		with, without = without, with
	}
	better := with > mirrorGain*without
	if better == t.on {
		t.hold = firstHold
	} else {
		t.hold = min(2*t.hold, maxHold)
	}
	t.on, t.trying, t.next = better, false, now.Add(t.hold)
}
