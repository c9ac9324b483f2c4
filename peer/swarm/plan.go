package swarm

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/bits-and-blooms/bitset"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file decides in which way the node requests the pieces that it has not leased. It does no I/O.

const (
	// overdueAfter is the age at which a request may be repeated with a neighbour that is idle. A request should take a
	// few tenths of a second.
	overdueAfter = SilentAfter
	// lateAfter is the age from which the pieces of a request do not count as in flight. Otherwise, neighbours that wait
	// for their disks would use up the limit, and the others would get no requests.
	lateAfter = 300 * time.Millisecond
	// rareChoices is among how many pieces the rarest one is chosen.
	rareChoices = 32
)

// claim is a range that the node fetches without a lease.
type claim struct {
	from    *offer
	addr    string // "" for the mirror
	run     ranges.Run
	began   time.Time
	crowded bool
	busy    int // see otherNode
}

// ways says what the node may use besides BitTorrent.
type ways struct {
	pieceLength int64
	// sendsRanges reports whether ranges are requested from the neighbour at an address, within the limit neighbours.
	// fast means that the node prefers them to BitTorrent.
	sendsRanges func(addr string) bool
	neighbours  ranges.Flight
	fast        bool
	// slow means that the node wants connections of the library instead of news connections.
	slow bool
	// streams is the result of ranges.Budget.Streams.
	streams int
	// crowd replaces the limit neighbours if the node is crowded (crowd.go).
	crowd   ranges.Flight
	crowded bool
	// insist means that neighbours may not decline, because nothing has arrived for a while.
	insist bool
	// patient means that no overdue request is repeated with another neighbour (Session.mayBlame).
	patient bool
	// mirror is the zero Window unless the node fetches from the mirror without a lease.
	mirror    ranges.Window
	importing bool // the leases are from other zones, so the mirror may repeat them
	preload   bool // no Pod waits for the mirror
}

func (w ways) prefersRanges() bool { return w.fast || w.crowded || ranges.AddsStreams(w.streams) }

func (w ways) prefersRangesOf(h *offer) bool { return h.news != nil || w.prefersRanges() }

// plan is what the node has to do now.
type plan struct {
	// The library should cancel the pieces of cancel and withdraw, and then fetch those of want. The pieces of withdraw
	// stay its own until confirmWithdrawn is called.
	cancel, withdraw, want []ranges.Run
	claims                 []*claim
	// hasRanges means that claims are open, also of earlier plans.
	hasRanges bool
}

// nextPlan assigns pieces to the library and to holders, and records that. The library gets each offered piece that
// no range will bring.
func (o *offers) nextPlan(w ways, now time.Time) (p plan) {
	o.lock()
	defer o.mu.Unlock()
	for _, h := range o.inTurn {
		if w.slow || !w.sendsRanges(h.addr) {
			h.hangUp()
		}
	}
	holders, byRanges := o.rangeHolders(w)
	for i := range each(byRanges.Intersection(o.inLibrary).Difference(o.requested)) {
		p.withdraw = ranges.Append(p.withdraw, i, len(o.holders))
	}
	open := o.missing.Difference(o.leased)
	for _, c := range o.claims {
		clearRun(open, c.run)
	}
	o.claimFromMirror(&p, open, w, now)
	o.claimFromNeighbours(&p, open, holders, w, now)
	p.hasRanges = len(o.claims) > 0
	open.InPlaceIntersection(o.libraryOffered)
	for i := range each(open.Difference(byRanges).Difference(o.inLibrary)) {
		o.want(i, now)
		p.want = ranges.Append(p.want, i, len(o.holders))
	}
	return p
}

// confirmWithdrawn frees pieces for ranges after the library has cancelled them. It returns those that the library had
// requested just before. Their blocks are on the way, so the library has to finish them.
func (o *offers) confirmWithdrawn(runs []ranges.Run) (begun []ranges.Run) {
	o.lock()
	defer o.mu.Unlock()
	for _, run := range runs {
		for i := run.First; i < run.End(); i++ {
			if o.requested.Test(uint(i)) {
				begun = ranges.Append(begun, i, len(o.holders))
			} else {
				o.forgetWanted(i)
			}
		}
		concurrent.Wake(o.changed)
	}
	return begun
}

// rangeHolders returns the neighbours that send ranges, in random order, and the pieces that they should bring.
func (o *offers) rangeHolders(w ways) (holders []*offer, pieces *bitset.BitSet) {
	pieces = bitset.New(uint(len(o.holders)))
	if !w.prefersRanges() && len(o.inTurn) == 0 && len(o.claims) == 0 && o.elsewhere.None() {
		return nil, pieces
	}
	for _, h := range o.byPeer {
		if h.addr == "" || !w.sendsRanges(h.addr) {
			continue
		}
		holders = append(holders, h)
		if w.prefersRangesOf(h) {
			pieces.InPlaceUnion(h.has)
		}
	}
	rand.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	return holders, o.withoutKept(pieces)
}

// withoutKept removes the kept piece from a set, if the library can fetch it.
func (o *offers) withoutKept(set *bitset.BitSet) *bitset.BitSet {
	if o.kept >= 0 && o.libraryOffered.Test(uint(o.kept)) {
		set.Clear(uint(o.kept))
	}
	return set
}

func (o *offers) takeFromLibrary(p *plan, i int) {
	if o.inLibrary.Test(uint(i)) && i != o.kept {
		o.forgetWanted(i)
		p.cancel = ranges.Append(p.cancel, i, len(o.holders))
	}
}

// claimFromNeighbours gives each neighbour one request in turn, until the limits are reached.
func (o *offers) claimFromNeighbours(p *plan, open *bitset.BitSet, holders []*offer, w ways, now time.Time) {
	limit, late, repeat := w.neighbours, lateAfter, overdueAfter
	if w.crowded {
		patience := o.crowdPatience(w.pieceLength)
		limit, late, repeat = w.crowd, patience, patience
	}
	// The link of a crowded node is full while it has other pieces to request.
	hasChoice := w.crowded && int(open.IntersectionCardinality(o.offered)) > limit.Pieces
	mayRepeat := !hasChoice || o.elsewhere.Any()
	all := o.inFlight(now.Add(-late))
	var overdue *bitset.BitSet
	for len(holders) > 0 {
		holders = slices.DeleteFunc(holders, func(h *offer) bool {
			length := ranges.NextTunedRequest(h.rate.get(), h.open, all, limit, w.streams, w.pieceLength, now)
			if length == 0 || w.crowded && (h.open.Requests > 0 || now.Before(h.busyUntil)) {
				return true
			}
			from := o.withoutKept(open.Intersection(h.has))
			from.InPlaceDifference(o.inLibrary)
			if !w.prefersRangesOf(h) {
				from.ClearAll()
			}
			if from.None() && h.open.Requests == 0 && mayRepeat && !w.patient {
				if overdue == nil {
					overdue = o.overdue(now.Add(-repeat), w.prefersRanges())
				}
				from = overdue.Intersection(h.has)
			}
			if from.None() {
				return true
			}
			run := runAround(from, o.chooseRare(from), length)
			c := o.addClaim(p, open, h, run, now)
			c.crowded = w.crowded
			if w.crowded && !w.insist {
				c.busy = o.busyLimit(h, hasChoice)
			}
			if overdue != nil {
				clearRun(overdue, run)
			}
			all.Pieces, all.Requests = all.Pieces+run.Count, all.Requests+1
			return false
		})
	}
}

// inFlight returns the open requests to neighbours, and the pieces of those that began after `since`.
func (o *offers) inFlight(since time.Time) (all ranges.Flight) {
	for _, c := range o.claims {
		if c.from == &o.mirror {
			continue
		}
		all.Requests++
		if c.began.After(since) {
			all.Pieces += c.run.Count
		}
	}
	return all
}

// claimFromMirror requests pieces that other nodes have already. Rare pieces come first, so that
// nodes behind the same slow holder have something to pass on.
func (o *offers) claimFromMirror(p *plan, open *bitset.BitSet, w ways, now time.Time) {
	for o.mirror.open.Requests < w.mirror.Streams {
		unrequested := o.withoutKept(open.Difference(o.requested))
		from := unrequested.Difference(o.inLibrary)
		if from.None() && unrequested.Any() {
			// The library may request these at any moment, so it has to give them up first.
			run := runAround(unrequested, o.chooseRare(unrequested), w.mirror.Request)
			p.withdraw = append(p.withdraw, run)
			return
		}
		if from.None() {
			from = o.repeatableAtMirror(w, now)
		}
		if from.None() {
			return
		}
		o.addClaim(p, open, &o.mirror, runAround(from, o.chooseRare(from), w.mirror.Request), now)
	}
}

// repeatableAtMirror returns pieces that other nodes have not sent yet. Only a waiting Pod is worth
// a second copy of what a neighbour sends in time.
func (o *offers) repeatableAtMirror(w ways, now time.Time) *bitset.BitSet {
	before := now
	if w.preload {
		before = now.Add(-overdueAfter)
	}
	pieces := o.overdue(before, true)
	if pieces.None() && w.importing {
		pieces = o.leased.Intersection(o.missing)
		for _, c := range o.claims {
			clearRun(pieces, c.run)
		}
	}
	return pieces
}

// overdue returns the missing pieces that were requested from one neighbour until `before`: by a range, or also by the
// library. Stuck pieces always count.
func (o *offers) overdue(before time.Time, library bool) *bitset.BitSet {
	late := o.elsewhere.Clone()
	// The library leaves pieces half done while it begins others. No neighbour is late with those.
	if library && !o.lastBegun.After(before) {
		late.InPlaceUnion(o.requested)
		if w := o.wanted[o.kept]; w != nil && !w.since.After(before) && w.requested.IsZero() {
			late.Set(uint(o.kept))
		}
	}
	once, twice := bitset.New(late.Len()), bitset.New(late.Len())
	for _, c := range o.claims {
		for i := uint(c.run.First); i < uint(c.run.End()); i++ {
			late.SetTo(i, c.from != &o.mirror && !c.began.After(before))
			if once.Test(i) {
				twice.Set(i)
			}
			once.Set(i)
		}
	}
	return late.Intersection(o.missing).Difference(twice).Difference(o.leased)
}

// chooseRare returns a piece of a non-empty set that few peers have. If no peer is downloading, it returns the first one:
// bytes in order are cheaper to write and to hash.
func (o *offers) chooseRare(from *bitset.BitSet) int {
	first, _ := from.NextSet(0)
	downloading := false
	for _, peer := range o.byPeer {
		downloading = downloading || peer.count < len(o.holders)
	}
	if !downloading {
		return int(first)
	}
	count := int(from.Count())
	at := from.Select(uint(rand.IntN(count)))
	best := at
	for range min(rareChoices, count) - 1 {
		var ok bool
		at, ok = from.NextSet(at + 1)
		if !ok {
			at = first
		}
		if o.holders[at] < o.holders[best] {
			best = at
		}
	}
	return int(best)
}

// runAround returns at most length consecutive pieces of a set, among them i.
func runAround(set *bitset.BitSet, i, length int) ranges.Run {
	run := ranges.Run{First: i, Count: 1}
	for run.Count < length && set.Test(uint(run.End())) {
		run.Count++
	}
	for run.Count < length && run.First > 0 && set.Test(uint(run.First-1)) {
		run.First, run.Count = run.First-1, run.Count+1
	}
	return run
}

func clearRun(set *bitset.BitSet, run ranges.Run) {
	for i := run.First; i < run.End(); i++ {
		set.Clear(uint(i))
	}
}

func (o *offers) addClaim(p *plan, open *bitset.BitSet, from *offer, run ranges.Run, now time.Time) *claim {
	c := &claim{from: from, addr: from.addr, run: run, began: now}
	o.claims, p.claims = append(o.claims, c), append(p.claims, c)
	from.open.Pieces, from.open.Requests = from.open.Pieces+run.Count, from.open.Requests+1
	clearRun(open, run)
	for i := run.First; i < run.End(); i++ {
		o.takeFromLibrary(p, i)
	}
	return c
}

// endClaim removes a claim. Pieces that it has not brought are requested again.
func (o *offers) endClaim(c *claim) {
	o.lock()
	o.claims = slices.DeleteFunc(o.claims, func(other *claim) bool { return other == c })
	c.from.open.Pieces, c.from.open.Requests = c.from.open.Pieces-c.run.Count, c.from.open.Requests-1
	o.mu.Unlock()
	concurrent.Wake(o.changed)
}

// neededFrom returns up to n neighbours that send ranges, each with a missing piece that it has. Those with the most
// pieces come first.
func (o *offers) neededFrom(n int) map[string]int {
	o.lock()
	defer o.mu.Unlock()
	needed := map[string]int{}
	for _, h := range slices.SortedFunc(maps.Values(o.byPeer), func(a, b *offer) int { return b.count - a.count }) {
		if i, ok := o.missing.Intersection(h.has).NextSet(0); ok && h.addr != "" && len(needed) < n {
			needed[h.addr] = int(i)
		}
	}
	return needed
}

// zoneHasRest reports whether peers of the zone have all pieces that the node lacks.
func (o *offers) zoneHasRest() bool {
	o.lock()
	defer o.mu.Unlock()
	return o.zoneComplete || o.offered.IsSuperSet(o.missing)
}

// lacksScarcePiece reports whether a missing piece has fewer than commonHolders.
func (o *offers) lacksScarcePiece() bool {
	o.lock()
	defer o.mu.Unlock()
	for i := range each(o.missing) {
		if o.holders[i] < commonHolders {
			return true
		}
	}
	return false
}
