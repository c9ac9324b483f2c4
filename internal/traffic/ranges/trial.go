package ranges

import "time"

const (
	// maxHold limits how long a Trial keeps a choice, so that no wrong choice lasts.
	maxHold = 30 * time.Second
	// trialForgets is after how long without a call a Trial starts again.
	trialForgets = 2 * time.Second
	// startUpTime is how long the mirror may need after its first bytes to reach its rate.
	startUpTime = 100 * time.Millisecond
)

// Trial decides whether a node fetches from the mirror what other nodes also have. That helps if they are slow, and
// is a waste if the node's own link is the limit. Only trying tells the two apart, so a Trial changes its choice for a
// moment from time to time. The zero value is for a Pod that waits, and begins with the mirror.
type Trial struct {
	// Preload means that the Trial begins without the mirror, and ends a try of it as soon as that falls short.
	Preload bool

	on     bool
	trying bool    // the choice was just changed
	before float64 // the rate with the other choice
	hold   time.Duration
	next   time.Time // of the next try

	start         time.Time // of the interval
	mirror, nodes int64     // the totals at that time
	silentUntil   time.Time // the last call before the mirror's first bytes in the interval
}

// rules returns over which interval a rate is measured, and how much faster a download has to be with the mirror. A
// choice is kept for firstHold, and twice as long each time that it was the better one.
func (t *Trial) rules() (interval time.Duration, gain float64, firstHold time.Duration) {
	if t.Preload {
		// A node that yields to its Pods pauses for up to 500 ms, so a shorter interval would measure chance.
		return time.Second, 2, 4 * time.Second
	}
	return 200 * time.Millisecond, 1.25, time.Second
}

// Needs reports whether the node is using or trying the mirror, and whether it may begin a try.
func (t *Trial) Needs(now time.Time) (isUsing, isDue bool) {
	isUsing = (t.on || t.trying) && now.Sub(t.start) <= trialForgets
	return isUsing, t.on || !now.Before(t.next)
}

// UseMirror returns the choice. mirror and nodes are the bytes that the node has ever received from them.
func (t *Trial) UseMirror(mirror, nodes int64, now time.Time) bool {
	interval, gain, firstHold := t.rules()
	took := now.Sub(t.start)
	if took > trialForgets && t.Preload { // nobody calls between two tries, so the hold stays
		*t = Trial{Preload: true, hold: t.hold, start: now, mirror: mirror, nodes: nodes}
		return false
	}
	if took > trialForgets {
		*t = Trial{on: true, hold: firstHold, next: now.Add(firstHold), start: now, mirror: mirror, nodes: nodes}
		return true
	}
	if mirror == t.mirror {
		t.silentUntil = now
	}
	bytes := float64(nodes - t.nodes + mirror - t.mirror)
	// If the node's link was full already, a try falls short 200 ms after the mirror's first bytes.
	expected := gain * t.before * (now.Sub(t.silentUntil) - startUpTime).Seconds()
	fallsShort := t.Preload && t.trying && t.on && bytes < expected
	if took < interval && !fallsShort {
		return t.on
	}
	rate, fromNodes := bytes/took.Seconds(), float64(nodes-t.nodes)/took.Seconds()
	t.start, t.silentUntil, t.mirror, t.nodes = now, now, mirror, nodes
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
	_, gain, firstHold := t.rules()
	with, without := rate, t.before
	if !t.on {
		with, without = without, with
	}
	better := with > gain*without
	if better == t.on {
		t.hold = firstHold
	} else {
		t.hold = min(max(2*t.hold, firstHold), maxHold)
	}
	t.on, t.trying, t.next = better, false, now.Add(t.hold)
}
