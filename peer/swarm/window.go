package swarm

import "time"

const (
	// windowTime is how long a peer should need to send all blocks that are requested from it. The library requests more only
	// after the last of them has arrived, so the time is much longer than a round trip.
	windowTime = 250 * time.Millisecond
	// firstWindow and minWindow are the initial and the smallest Limit, in blocks.
	firstWindow, minWindow = 4, 2
)

// Window limits how many blocks a node requests from one peer at the same time: as many as the peer sends in windowTime.
// Example: a peer that sends 800 blocks per second gets 200 requests.
//
// A higher limit would have two bad effects. First, all nodes would queue at the first peer that has a piece, because a
// request never moves to another peer. Second, nodes that join late would fill the queues and slow down the others. See
// ADR 8.
type Window struct {
	limit    int // blocks
	maxLimit int // how many requests the peer accepts
	open     int // requests without an answer
	asked    int // requests since open was last 0
	since    time.Time
}

// NewWindow returns the Window for a peer that accepts maxLimit requests at the same time.
func NewWindow(maxLimit int) *Window {
	maxLimit = max(1, maxLimit)
	return &Window{limit: min(firstWindow, maxLimit), maxLimit: maxLimit}
}

// Limit returns how many blocks may be requested at the same time.
func (w *Window) Limit() int { return w.limit }

// AddRequest records a request.
func (w *Window) AddRequest(now time.Time) {
	if w.open == 0 {
		w.asked, w.since = 0, now
	}
	w.open++
	w.asked++
}

// EndRequest records that a block has arrived, or is no longer expected. When no request is open, it updates the limit.
func (w *Window) EndRequest(now time.Time) {
	if w.open == 0 {
		return // the request is older than the Window
	}
	w.open--
	if w.open > 0 {
		return
	}
	took := max(now.Sub(w.since), time.Millisecond)
	if took < windowTime && w.asked < w.limit {
		return // the node needed fewer blocks than allowed, so the time says nothing about the limit
	}
	w.limit = nextLimit(w.limit, w.maxLimit, w.asked, took)
}

// nextLimit returns the new limit after a peer has sent all requested blocks. `asked` is their number, and `took` the time
// for all of them. The limit at most doubles. Example: 10 blocks in 100 ms are 25 blocks in 250 ms. If the old limit
// was 10, the new limit is 20.
func nextLimit(limit, maxLimit, asked int, took time.Duration) int {
	inTime := int(time.Duration(asked) * windowTime / took)
	return min(max(minWindow, inTime), 2*limit, maxLimit)
}
