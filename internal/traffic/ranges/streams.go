package ranges

import (
	"time"

	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Sizes that follow the rate give a connection for each 64 MiB/s. If a connection cannot carry that much, the rate never
// calls for another one. Only trying tells such a limit from a full link, so a readahead.Tuner can add connections.

const (
	// usualStreams is how many connections a layer has without a Tuner, at least.
	usualStreams = 2
	// maxTunedStreams is how many a Tuner may give to one layer. One holder sends 96 ranges at a time.
	maxTunedStreams = 32
	// minStreamRate is how many bytes per second each of them has to carry. So a link of 40 Mbit/s gets no more.
	minStreamRate = 2 << 20
	// A node of a larger swarm has connections to many holders already, and could only gain what the others lose. A slow
	// node has to be the only one that downloads, and have few holders: single pieces spread best (ADR 2).
	maxOthersDownloading, fewHolders = 3, 4
	// maxQueueTime is how long a neighbour may need for its open requests. Otherwise a slow one would collect them all.
	maxQueueTime = time.Second
)

// NewTuner returns a Tuner for the connections of a node. It counts the bytes of all ways, so that a way which only takes
// the link from another one gains nothing.
func NewTuner() *readahead.Tuner {
	return readahead.NewNodeTuner(readahead.Limits{
		Least: usualStreams, Most: maxTunedStreams, Total: leaseStreams,
	})
}

// Company counts the peers that a node is connected to for one layer, and those of them that lack pieces.
type Company struct{ Peers, Downloading int }

// Streams returns how many requests a layer should have open in each way, if a Tuner proposes `tuned`. 0 means that the
// Tuner has no say in this swarm or at this rate.
func (b *Budget) Streams(tuned int, c Company, now time.Time) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	isAlone := c.Downloading == 0 && c.Peers <= fewHolders
	isAmongFew := b.updateFast(now) && c.Downloading <= maxOthersDownloading
	most := int(b.all.Within(time.Second, now)/minStreamRate) / max(b.layers, 1)
	if most < usualStreams || !isAlone && !isAmongFew {
		return 0
	}
	return min(tuned, most)
}

// Widen divides the bytes of a Window among `streams` requests, unless it has more already. A request keeps a quarter of
// its length, because short ones cost CPU. The two leases get long enough for four times as many requests: a Tuner's
// next try cannot wait for new leases.
//
// Example: two requests of 8 pieces become eight requests of 2 pieces, and a lease has at least 32 pieces.
func (w Window) Widen(streams int) Window {
	if streams > w.Streams {
		w.Request, w.Streams = max(w.Request*w.Streams/streams, w.Request/4, 1), streams
	}
	if streams >= w.Streams {
		w.Run = max(w.Run, 2*streams*w.Request)
	}
	return w
}

// AddsStreams reports whether a result of Budget.Streams is more than a layer has anyway.
func AddsStreams(streams int) bool { return streams > usualStreams }

// NextTunedRequest is NextRequest for a layer that should have `streams` requests open. They share what a neighbour sends
// in requestTime.
func NextTunedRequest(rate Meter, own, all, limit Flight, streams int, pieceLength int64, now time.Time) int {
	length := max(int(rate.Within(requestTime, now)/pieceLength)/(own.Requests+1), 1)
	hasRoom := AddsStreams(streams) && all.Requests < min(streams, limit.Requests)
	keepsUp := int64(own.Requests)*minStreamRate < rate.Within(time.Second, now) &&
		int64(own.Pieces+length)*pieceLength <= rate.Within(maxQueueTime, now)
	if hasRoom && keepsUp {
		return length
	}
	return NextRequest(rate, own, all, limit, pieceLength, now)
}
