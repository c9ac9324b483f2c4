package ranges

import (
	"sync"
	"time"
)

// Way is a way by which bytes reach a node.
type Way int

// The ways.
const (
	Mirror     Way = iota // from a mirror or registry
	Zones                 // on leases, from nodes of other zones
	Neighbours            // from nodes of the same zone
	ways
)

const (
	// A node is fast from fastRate on, in bytes per second, until its rate falls below stillFastRate. Below that, single
	// pieces spread a model best. Above it, the calls to the tracker cost more than that gains (ADR 20).
	fastRate, stillFastRate = 28 << 20, 14 << 20
	// Below slowRate, the small blocks of BitTorrent spread a model better than ranges of whole pieces (ADR 52).
	slowRate = 7 << 20
	// leaseTime is how long the leases of a fast node last. The tracker gives a quarter of that if other nodes are
	// downloading, too. requestTime is how long the part of them lasts that is requested.
	leaseTime, requestTime = time.Second, 125 * time.Millisecond
	// leaseRoundTrips is how many round trips to the tracker the leases of any node last at least.
	leaseRoundTrips = 4
	// neighbourTime is how long a neighbour needs for what is requested from it. With a longer time, nodes would queue
	// at the first holder of a piece (ADR 8). flightTime is the same for all neighbours together. It is longer, so that a
	// link stays full while some of them share their uplinks with other nodes.
	neighbourTime, flightTime = 100 * time.Millisecond, 300 * time.Millisecond
	// requestBytes is the usual length of a request. It is long enough that the request itself costs nothing, and gives
	// a further connection for each 64 MiB/s.
	requestBytes = 8 << 20
	// Leases and requests of a fast node have at least shortRunBytes, if their holder sends that within shortRunTime. Each
	// one costs messages, and wakes several threads.
	shortRunBytes, shortRunTime = 2 << 20, 500 * time.Millisecond
	// crowdTime is flightTime for a crowded node. Its rate is measured over steadyTime: at 20 Mbit/s, a few blocks that
	// arrive together would double the rate of an ordinary Meter.
	crowdTime, steadyTime = time.Second, 2 * time.Second
	// fewNeighbours are never a crowd. As a crowd, 16 nodes at 40 Mbit/s took a third longer (ADR 8).
	fewNeighbours = 16
	// sharedRuns is the number by which the tracker divides the length of a run if several nodes are downloading.
	sharedRuns = 4
	// leaseStreams and neighbourStreams limit the requests of a node in one way. Each needs 0.3 MiB of memory.
	leaseStreams, neighbourStreams = 64, 96
	// holderStreams limits the requests for one layer to one neighbour.
	holderStreams = 16
	// A node fetches minLayers layers at once: while one is ending and one is starting, the third is at full speed. It
	// adds one for each layerRate, because Linux serialises the writes to a file, and each layer has only one mirror.
	minLayers, maxLayers = 3, 16
	layerRate            = 256 << 20
)

// Budget decides how many bytes a node has in flight: as many as arrive in a fixed time. The layers that the node is
// fetching get equal parts. The zero value is usable, also by several goroutines.
type Budget struct {
	mu         sync.Mutex
	all        Meter
	steady     Meter     // like all, over steadyTime
	last       time.Time // when bytes last arrived
	byWay      [ways]Meter
	total      [ways]int64
	fast, slow bool
	belowSince time.Time // since when this download has stayed below slowRate; zero if it has not
	roundTrip  time.Duration
	layers     int
}

// Received records that n bytes have arrived.
func (b *Budget) Received(way Way, n int64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.updateFast(now) // the rate may have fallen since the last call
	b.all.Add(n, now)
	if now.Sub(b.last) > steadyTime {
		b.belowSince = time.Time{}
	}
	b.last = now
	b.steady.span = steadyTime
	b.steady.Add(n, now)
	b.updateSlow(now)
	b.byWay[way].Add(n, now)
	b.total[way] += n
}

// Totals returns how many bytes have ever arrived from mirrors, and from other nodes.
func (b *Budget) Totals() (mirror, nodes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total[Mirror], b.total[Zones] + b.total[Neighbours]
}

// Rate returns the bytes per second that arrive.
func (b *Budget) Rate(now time.Time) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.Within(time.Second, now)
}

// NoteRoundTrip records how long a call to the tracker took. Longer times include queues, which more bytes in flight
// would only lengthen. So the shortest time counts, and rises slowly if the tracker moves away.
func (b *Budget) NoteRoundTrip(took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.roundTrip == 0 {
		b.roundTrip = took
	}
	b.roundTrip = min(took, b.roundTrip+b.roundTrip/256)
}

// CountLayers records that the node fetches n more layers, or fewer if n is negative.
func (b *Budget) CountLayers(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.layers += n; b.layers == 0 {
		b.belowSince = time.Time{} // the time between two small downloads says nothing about the link
	}
}

// IsFast reports whether the node leases long runs, and fetches ranges also from the neighbours that the library connects.
func (b *Budget) IsFast(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.updateFast(now)
}

func (b *Budget) updateFast(now time.Time) bool {
	rate := b.all.Within(time.Second, now)
	b.fast = rate >= fastRate || b.fast && rate >= stillFastRate
	return b.fast
}

// IsSlow reports whether the node has received bytes for steadyTime without reaching slowRate, and so wants BitTorrent. It
// stays slow until it averages slowRate over that time, also between downloads: a change costs new connections.
func (b *Budget) IsSlow() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.slow
}

func (b *Budget) updateSlow(now time.Time) {
	switch {
	case b.all.Within(time.Second, now) >= slowRate:
		b.belowSince = time.Time{}
		b.slow = b.slow && b.steady.Within(time.Second, now) < slowRate
	case b.belowSince.IsZero():
		b.belowSince = now
	case now.Sub(b.belowSince) >= steadyTime:
		b.slow = true
	}
}

// Patience returns how long the node waits for something for which others wait d. A fast node would miss gigabytes
// in that time.
func (b *Budget) Patience(d time.Duration, now time.Time) time.Duration {
	if b.IsFast(now) {
		return d / 10
	}
	return d
}

// Layers returns how many layers the node should fetch at once.
func (b *Budget) Layers(now time.Time) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	layers := minLayers + b.all.Within(time.Second, now)/layerRate
	return int(min(layers, maxLayers))
}

// Window says how a node fetches the leases of one layer in one way. It holds two of them at a time.
type Window struct {
	Run     int // pieces in a lease
	Request int // pieces in a request
	Streams int // requests at the same time
}

// Leases returns the Window of a layer. Example: a node gets 1 GiB/s from the mirror for four layers. A layer then has
// two leases of 128 MiB, and fetches 8 MiB at a time on each of four connections.
func (b *Budget) Leases(way Way, pieceLength int64, now time.Time) Window {
	b.mu.Lock()
	defer b.mu.Unlock()
	leased := leaseRoundTrips * b.roundTrip
	requested := leased / 2
	if b.updateFast(now) {
		leased, requested = max(leased, leaseTime), max(requested, requestTime)
	}
	layers := int64(max(b.layers, 1))
	bytes := b.byWay[way].Within(requested, now) / layers
	streams := max(min(bytes/requestBytes, leaseStreams/layers), 2)
	run, request := b.byWay[way].Within(leased, now)/layers/2, bytes/streams
	if b.fast {
		least := min(b.byWay[way].Within(shortRunTime, now)/layers, shortRunBytes)
		run, request = max(run, sharedRuns*least), max(request, least)
	}
	return Window{Run: int(max(run/pieceLength, 1)), Request: int(max(request/pieceLength, 1)), Streams: int(streams)}
}

// Flight is an amount of open requests, or a limit for it.
type Flight struct{ Pieces, Requests int }

// Neighbours returns how much of a layer the node may request from all neighbours together.
func (b *Budget) Neighbours(pieceLength int64, now time.Time) Flight {
	return b.flightWithin(&b.all, flightTime, pieceLength, now)
}

// Crowd is like Neighbours, for a crowded node.
func (b *Budget) Crowd(pieceLength int64, now time.Time) Flight {
	return b.flightWithin(&b.steady, crowdTime, pieceLength, now)
}

// IsCrowded reports whether the node is not fast, and has too many neighbours to request a piece from each: these pieces
// would take more than 1.5 s.
func (b *Budget) IsCrowded(neighbours int, pieceLength int64, now time.Time) bool {
	return neighbours > fewNeighbours && !b.IsFast(now) && 2*neighbours > 3*b.Crowd(pieceLength, now).Pieces
}

func (b *Budget) flightWithin(rate *Meter, d time.Duration, pieceLength int64, now time.Time) Flight {
	b.mu.Lock()
	defer b.mu.Unlock()
	layers := max(b.layers, 1)
	pieces := int(rate.Within(d, now)/pieceLength) / layers
	return Flight{Pieces: max(pieces, 4), Requests: max(neighbourStreams/layers, 4)}
}

// NextRequest returns how many pieces the next request to a neighbour may have, or 0. rate measures what the neighbour
// sends of the layer. own is what is requested from it, all what is requested from all, and limit the limit for all.
func NextRequest(rate Meter, own, all, limit Flight, pieceLength int64, now time.Time) int {
	if own.Requests >= holderStreams || all.Requests >= limit.Requests {
		return 0
	}
	window := max(int(rate.Within(neighbourTime, now)/pieceLength), 2)
	// With two requests, the connection is busy while the next one is on its way.
	length := max(min(window/2, int(requestBytes/pieceLength)), window/min(holderStreams, limit.Requests), 1)
	length = max(length, int(min(rate.Within(shortRunTime, now), shortRunBytes)/pieceLength))
	if own.Pieces+length > max(window, length) || all.Pieces >= limit.Pieces {
		return 0
	}
	return length
}
