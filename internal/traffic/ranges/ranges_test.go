package ranges

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"
	"time"
)

const mib = 1 << 20

var start = time.Unix(1_700_000_000, 0)

// receive lets a Budget receive at a steady rate for two seconds, and returns the time after that.
func receive(b *Budget, way Way, perSecond int64, now time.Time) time.Time {
	for range 2000 {
		now = now.Add(time.Millisecond)
		b.Received(way, perSecond/1000, now)
	}
	return now
}

func TestWindowsFollowTheRate(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond int64
		roundTrip time.Duration
		layers    int
		want      Window
		atOnce    int
	}{
		"20 Mbit/s":                  {2_500_000, time.Millisecond, 3, Window{1, 1, 2}, 3},
		"200 Mbit/s":                 {25_000_000, time.Millisecond, 1, Window{1, 1, 2}, 3},
		"200 Mbit/s, a far tracker":  {25_000_000, 200 * time.Millisecond, 1, Window{4, 2, 2}, 3},
		"the example of Leases":      {1 << 30, time.Millisecond, 4, Window{64, 4, 4}, 7},
		"100 Gbit/s, one large file": {12_500_000_000, time.Millisecond, 1, Window{2985, 11, 64}, 16},
		"100 Gbit/s, many shards":    {12_500_000_000, time.Millisecond, 16, Window{186, 11, 4}, 16},
	} {
		var b Budget
		b.CountLayers(tt.layers)
		b.NoteRoundTrip(tt.roundTrip)
		now := receive(&b, Mirror, tt.perSecond, start)
		if got, atOnce := b.Leases(Mirror, 2*mib, now), b.Layers(now); got != tt.want || atOnce != tt.atOnce {
			t.Errorf("%s: %+v and %d layers, want %+v and %d", name, got, atOnce, tt.want, tt.atOnce)
		}
		later := now.Add(10 * time.Second)
		if got := b.Leases(Mirror, 2*mib, later); got != (Window{1, 1, 2}) || b.IsFast(later) {
			t.Errorf("%s: the next download begins with %+v", name, got)
		}
	}
}

// A node of a large swarm gets little from the mirror. Its layers follow the whole rate, because each file has a limit.
func TestNodeOfALargeSwarm(t *testing.T) {
	var b Budget
	now := receive(&b, Mirror, 15*mib, start)
	b.Received(Neighbours, 750*mib, now)
	if layers := b.Layers(now); layers != 14 || !b.IsFast(now) {
		t.Errorf("%d layers at once; fast: %t", layers, b.IsFast(now))
	}
}

func TestWhenANodeIsSlow(t *testing.T) {
	var b Budget
	now := start
	for _, step := range []struct {
		what      string
		perSecond int64
		lasts     time.Duration
		isSlow    bool
	}{
		{"a new node", mib, time.Second, false},
		{"a pause", 0, time.Minute, false},
		{"a short download", 5 * mib, time.Second, false},
		{"it goes on", 5 * mib, 2 * time.Second, true},
		{"a pause", 0, time.Minute, true},
		{"a burst", 20 * mib, 300 * time.Millisecond, true},
		{"it goes on", 20 * mib, 2 * time.Second, false},
		{"a dip", mib, time.Second, false},
		{"100 Mbit/s", 11 * mib, time.Minute, false},
		{"a trickle", mib, 3 * time.Second, true},
	} {
		for end := now.Add(step.lasts); now.Before(end); now = now.Add(10 * time.Millisecond) {
			if step.perSecond > 0 {
				b.Received(Neighbours, step.perSecond/100, now)
			}
		}
		if b.IsSlow() != step.isSlow {
			t.Fatalf("%s at %d MiB/s: slow is %t", step.what, step.perSecond/mib, b.IsSlow())
		}
	}
}

func TestSmallDownloadsDoNotMakeANodeSlow(t *testing.T) {
	var b Budget
	for second := range 10 {
		b.CountLayers(1)
		b.Received(Mirror, 1000, start.Add(time.Duration(second)*time.Second))
		b.CountLayers(-1)
	}
	if b.IsSlow() {
		t.Error("a node that gets a small file at once in each second is slow")
	}
}

// Each of eight holders sends 5 MiB/s.
func TestFastNodeAvoidsSinglePieces(t *testing.T) {
	var b Budget
	now := receive(&b, Mirror, 5*mib, start)
	b.Received(Neighbours, 9*mib, now)
	if got, want := b.Leases(Mirror, mib/2, now), (Window{16, 4, 2}); got != want {
		t.Errorf("leases: %+v, want %+v", got, want)
	}
	if got := NextRequest(b.byWay[Mirror], Flight{}, Flight{}, b.Neighbours(mib/2, now), mib/2, now); got != 4 {
		t.Errorf("a request has %d pieces, want 4", got)
	}
}

func TestIsCrowded(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond, burst int64
		neighbours       int
		want             bool
	}{
		"few neighbours":         {2_500_000, 0, 16, false},
		"20 Mbit/s":              {2_500_000, 0, 17, true},
		"blocks arrive together": {2_500_000, 2 * mib, 17, true},
		"100 Mbit/s":             {12_500_000, 0, 17, false},
		"a fast node":            {0, 8 * mib, 50, false},
	} {
		var b Budget
		if got := b.IsCrowded(tt.neighbours, mib/2, start); got != (tt.neighbours > fewNeighbours) {
			t.Errorf("%s: before the first byte, crowded is %t", name, got)
		}
		now := receive(&b, Neighbours, tt.perSecond, receive(&b, Neighbours, tt.perSecond, start))
		b.Received(Neighbours, tt.burst, now)
		if got := b.IsCrowded(tt.neighbours, mib/2, now); got != tt.want {
			t.Errorf("%s: crowded is %t", name, got)
		}
	}
}

func TestFastDoesNotFlap(t *testing.T) {
	var b Budget
	var got []bool
	now := start
	for _, rate := range []int64{24 * mib, 50 * mib, 24 * mib, 10 * mib, 24 * mib} {
		now = receive(&b, Neighbours, rate, now)
		got = append(got, b.IsFast(now))
	}
	if want := []bool{false, true, true, false, false}; !slices.Equal(got, want) {
		t.Errorf("fast: %v, want %v", got, want)
	}
}

func TestNextRequest(t *testing.T) {
	var fast Meter
	fast.Add(250*mib, start) // 100 MiB in neighbourTime
	limit := Flight{Pieces: 200, Requests: 20}
	for name, tt := range map[string]struct {
		rate     Meter
		own, all Flight
		want     int
	}{
		"an unknown neighbour":         {Meter{}, Flight{}, Flight{}, 1},
		"it has two pieces to send":    {Meter{}, Flight{2, 2}, Flight{2, 2}, 0},
		"a fast neighbour":             {fast, Flight{8, 1}, Flight{8, 1}, 8},
		"its window is full":           {fast, Flight{96, 12}, Flight{96, 12}, 0},
		"the node's budget is spent":   {fast, Flight{}, Flight{200, 5}, 0},
		"the node has all connections": {fast, Flight{}, Flight{20, 20}, 0},
	} {
		if got := NextRequest(tt.rate, tt.own, tt.all, limit, mib, start); got != tt.want {
			t.Errorf("%s: %d pieces, want %d", name, got, tt.want)
		}
	}
}

func TestTrial(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes, link float64 // the neighbours' rate, and that of the node's link and of the mirror
		least, most float64 // share of a minute with the mirror
	}{
		"throttled neighbours":          {4, 1000, 0.95, 1},
		"neighbours with half the rate": {500, 1000, 0.95, 1},
		"the neighbours fill the link":  {1000, 1000, 0, 0.05},
		"the mirror would gain a tenth": {900, 1000, 0, 0.05},
	} {
		var trial Trial
		var mirror, nodes, steps float64
		for step := range 6000 {
			if !trial.UseMirror(int64(mirror), int64(nodes), start.Add(time.Duration(step)*10*time.Millisecond)) {
				nodes += tt.nodes
				continue
			}
			share := min(tt.nodes, tt.link/2)
			nodes, mirror, steps = nodes+share, mirror+tt.link-share, steps+1
		}
		if share := steps / 6000; share < tt.least || share > tt.most {
			t.Errorf("%s: the mirror is used for %.2f of the time", name, share)
		}
	}
}

func TestFailover(t *testing.T) {
	var f Failover
	tried := func(n, works int) (order []int) {
		for k := range f.Order(n) {
			if order = append(order, k); k == works {
				break
			}
		}
		return order
	}
	for _, tt := range []struct {
		n, works int
		want     []int
	}{{3, 2, []int{0, 1, 2}}, {3, 2, []int{2}}, {2, 1, []int{0, 1}}, {2, -1, []int{1, 0}}} {
		if got := tried(tt.n, tt.works); !slices.Equal(got, tt.want) {
			t.Errorf("%+v: tried %v", tt, got)
		}
	}
}

// memory is both ends of a Reader. Its ranges break at byte breaksAt.
type memory struct {
	content, written []byte
	have             []bool
	breaksAt         int64
	requests         [][2]int64
}

var errBroken = errors.New("connection reset")

func (m *memory) Range(_ context.Context, off, n int64) (io.ReadCloser, error) {
	m.requests = append(m.requests, [2]int64{off, n})
	return io.NopCloser(io.MultiReader(bytes.NewReader(m.content[off:min(off+n, m.breaksAt)]), iotest.ErrReader(errBroken))), nil
}

func (m *memory) Have(i int) bool { return m.have[i] }

func (m *memory) Write(i int, b []byte, off int64) error {
	copy(m.written[int64(i)*mib+off:], b)
	return nil
}

func (m *memory) Finish(i int) error {
	m.have[i] = true
	return nil
}

func TestReaderContinuesWithThePieceThatFailed(t *testing.T) {
	content := bytes.Repeat([]byte("0123456"), 800_000) // five pieces and a part
	m := &memory{content: content, written: make([]byte, len(content)), have: []bool{true, 5: false}, breaksAt: 3*mib + 5}
	r := Reader{Size: int64(len(content)), PieceLength: mib, To: m, Wait: func(context.Context, int) error { return nil }, Received: func(int) {}}
	rest, err := r.Read(t.Context(), m, Run{0, 6})
	if !errors.Is(err, errBroken) || rest != (Run{3, 3}) {
		t.Fatalf("%+v is left after %v", rest, err)
	}
	m.breaksAt = r.Size
	if rest, err = r.Read(t.Context(), m, rest); err != nil || rest.Count > 0 || !bytes.Equal(m.written[mib:], content[mib:]) {
		t.Fatalf("%+v is left after %v, or the bytes are wrong", rest, err)
	}
	if _, err := r.Read(t.Context(), m, Run{0, 6}); err != nil {
		t.Fatal(err)
	}
	if want := [][2]int64{{mib, r.Size - mib}, {3 * mib, r.Size - 3*mib}}; !slices.Equal(m.requests, want) {
		t.Errorf("requests: %v, want %v", m.requests, want)
	}
}
