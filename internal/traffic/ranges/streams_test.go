package ranges

import (
	"testing"
	"time"
)

func TestStreams(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond int64
		company   Company
		want      int
	}{
		"20 Mbit/s":                     {2_500_000, Company{}, 0},
		"40 Mbit/s":                     {5_000_000, Company{}, 2},
		"slow, and alone":               {17 * mib, Company{Peers: 1}, 8},
		"slow, and another downloads":   {17 * mib, Company{Peers: 1, Downloading: 1}, 0},
		"slow, with many holders":       {17 * mib, Company{Peers: 5}, 0},
		"fast, and three more download": {100 * mib, Company{Peers: 20, Downloading: 3}, 32},
		"fast, in a large swarm":        {100 * mib, Company{Peers: 20, Downloading: 4}, 0},
	} {
		var b Budget
		if got := b.Streams(32, tt.company, receive(&b, Mirror, tt.perSecond, start)); got != tt.want {
			t.Errorf("%s: %d streams, want %d", name, got, tt.want)
		}
	}
}

func TestWiden(t *testing.T) {
	for name, tt := range map[string]struct {
		from    Window
		streams int
		want    Window
	}{
		"no tuner":           {Window{1, 1, 2}, 0, Window{1, 1, 2}},
		"before a try":       {Window{1, 1, 2}, 2, Window{4, 1, 2}},
		"the example":        {Window{16, 8, 2}, 8, Window{32, 2, 8}},
		"requests stay long": {Window{16, 8, 2}, 32, Window{128, 2, 32}},
		"it has more":        {Window{64, 4, 16}, 8, Window{64, 4, 16}},
	} {
		if got := tt.from.Widen(tt.streams); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestNextTunedRequest(t *testing.T) {
	limit := Flight{Pieces: 4, Requests: 20}
	for name, tt := range map[string]struct {
		perSecond     int64
		own           Flight
		streams, want int
	}{
		"no tuner":                     {96 * mib, Flight{8, 2}, 0, 0},
		"the tuner adds nothing":       {96 * mib, Flight{8, 1}, 2, 0},
		"a further connection":         {96 * mib, Flight{8, 2}, 8, 4},
		"the layer has all":            {96 * mib, Flight{8, 8}, 8, 0},
		"the node has all":             {96 * mib, Flight{20, 20}, 32, 0},
		"a slow neighbour":             {5 * mib, Flight{3, 3}, 8, 0},
		"it has a second's work to do": {96 * mib, Flight{96, 2}, 8, 0},
	} {
		var rate Meter
		rate.Add(tt.perSecond/4, start)
		if got := NextTunedRequest(rate, tt.own, tt.own, limit, tt.streams, mib, start); got != tt.want {
			t.Errorf("%s: %d pieces, want %d", name, got, tt.want)
		}
	}
}

// A node reads one layer from its mirror for a minute, in virtual time.
func TestTunerTellsLimitedConnectionsFromAFullLink(t *testing.T) {
	for name, tt := range map[string]struct {
		connection, link int64   // bytes per second
		mostStreams      float64 // on average
	}{
		"connections of 50 MB/s":  {50e6, 800e6, 20},
		"connections of 10 MB/s":  {10e6, 160e6, 20},
		"a full link of 1 Gbit/s": {1e9, 125e6, 2.2},
		"a full link of 20 Mbit":  {1e9, 2.5e6, 2},
	} {
		const step, steps = 10 * time.Millisecond, 6000
		var b Budget
		var bytes, streams int64
		tuner := NewTuner()
		for i := range steps {
			now := start.Add(time.Duration(i) * step)
			open := b.Leases(Mirror, mib, now).Widen(b.Streams(tuner.PerBlob(), Company{}, now)).Streams
			n := min(int64(open)*tt.connection, tt.link) / int64(time.Second/step)
			tuner.CountRunning(open, now)
			b.Received(Mirror, n, now)
			tuner.CountBytes(n, now)
			tuner.CountRunning(-open, now)
			bytes, streams = bytes+n, streams+int64(open)
		}
		share, mean := float64(bytes)/float64(60*tt.link), float64(streams)/steps
		if share < 0.9 || mean > tt.mostStreams {
			t.Errorf("%s: %.2f of the link with %.1f connections", name, share, mean)
		}
	}
}
