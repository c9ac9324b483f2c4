package swarm

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// firstInterval is the time between two reports until the tracker has named one.
	firstInterval = 500 * time.Millisecond
	// forgetNear is when a complete node stops dialling peers that the Leaser no longer names. The
	// tracker repeats a list every 10 s, but only while a peer in it lacks pieces.
	forgetNear = time.Minute
	// maxPause limits the pause after pieces that no registry sends.
	maxPause = 5 * time.Second
	// minRegistryPause is the first pause after a piece that no registry sends. It doubles each time, up to maxPause.
	minRegistryPause = 500 * time.Millisecond
)

// coordinator reports to the Leaser, passes leases to the goroutines that fetch them, and connects to peers. All its methods
// run in one goroutine.
type coordinator struct {
	s        *Session
	client   *Client
	offers   *offers
	verifier *verifier
	torrent  Torrent
	storage  Storage
	cfg      JoinConfig
	log      *slog.Logger

	mirror  leaseQueue
	imports leaseQueue
	ended   chan *openLease

	known       map[string]string // addresses of all known peers, by name
	near        []wire.Peer       // the last non-empty list from the Leaser
	nearAt      time.Time         // when it came
	reconnectAt time.Time
	isSlow      bool     // at the last call of connectPeers
	dialled     []string // peers that were dialled since the last reconnect, and those that are connected

	interval time.Duration
	shares   *shares // nil while the Leaser gives leases

	failedLeases int       // in a row
	pausedUntil  time.Time // the node asks for no mirror leases until this time, because all registries failed

	repeats  int       // since no piece was stuck
	repeatAt time.Time // when requests for stuck pieces may be repeated again
}

func newCoordinator(s *Session) *coordinator {
	ended := make(chan *openLease, 2*MaxLeases)
	return &coordinator{
		s: s, client: s.client, offers: s.offers, verifier: s.verifier, cfg: s.cfg, log: s.log,
		torrent: s.torrent, storage: s.storage,
		ended: ended, known: map[string]string{}, interval: firstInterval,
		mirror:  leaseQueue{s: s, way: ranges.Mirror, ended: ended},
		imports: leaseQueue{s: s, way: ranges.Zones, ended: ended},
	}
}

// windowOf returns how the node fetches leases of one kind at its current rate.
func (c *coordinator) windowOf(q *leaseQueue, now time.Time) ranges.Window {
	w := c.s.leaseWindow(q.way, now)
	w.Run = min(w.Run, wire.MaxRun)
	return w
}

func (c *coordinator) queueOf(l wire.Lease) *leaseQueue {
	if l.IsImport() {
		return &c.imports
	}
	return &c.mirror
}

// run reports at once, at each interval, after each lease, and when the node has all pieces.
func (c *coordinator) run(ctx context.Context) error {
	defer c.imports.fetching.Wait()
	defer c.mirror.fetching.Wait()
	done := c.s.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case l := <-c.ended:
			if ctx.Err() != nil {
				return ctx.Err()
			}
			c.endLease(l)
			for len(c.ended) > 0 { // one report for all leases that have ended
				c.endLease(<-c.ended)
			}
		case <-done:
			done = nil
			c.log.Debug("all pieces are complete")
		case <-c.s.retuned:
			c.mirror.setStreams(ctx, c.windowOf(&c.mirror, time.Now()).Streams)
			c.imports.setStreams(ctx, c.windowOf(&c.imports, time.Now()).Streams)
			continue
		case <-timer.C:
		}
		timer.Reset(c.report(ctx))
	}
}

// endLease handles the end of a lease. If no registry sent the piece, the node pauses before it asks for further leases.
func (c *coordinator) endLease(l *openLease) {
	c.queueOf(l.Lease).remove(l)
	c.offers.setLeased(l.pieces, false)
	// Peers must know the pieces before the tracker does. If the node is lost in between, nobody would report them as stuck.
	c.offers.giveAllTurns()
	if c.s.unannounced.hasAudience.Load() {
		c.s.announceNow()
	}
	if l.err == nil {
		c.failedLeases = 0
		return
	}
	pause := retry.Policy{Base: minRegistryPause, Max: maxPause}.Backoff(c.failedLeases)
	c.failedLeases++
	c.pausedUntil = time.Now().Add(retry.Jitter(pause))
	c.s.setTrouble(l.err)
	c.log.Warn("no registry sends a leased piece", "piece", l.pieces[0], "error", l.err)
}

// report reports to the Leaser once, and handles the reply. It returns the time until the next report.
func (c *coordinator) report(ctx context.Context) time.Duration {
	asked := time.Now()
	reply, err := c.cfg.Leaser.Announce(ctx, c.newReport(asked))
	now := time.Now()
	if err != nil {
		c.connectPeers(now, false)
		return retry.Jitter(2 * firstInterval)
	}
	if reply.Interval > 0 {
		c.interval = reply.Interval
	}
	for _, p := range reply.Peers {
		c.known[p.Node] = p.Addr
	}
	if len(reply.Peers) > 0 {
		c.near, c.nearAt = reply.Peers, now
		c.s.setNeighbours(reply.Peers)
	}
	if c.verifier.isComplete() && now.Sub(c.nearAt) > forgetNear {
		c.near = nil
	}
	c.connectPeers(now, len(reply.Peers) > 0)
	if reply.Share {
		c.fetchOwnShare(ctx, now, reply.Peers)
		return c.interval
	}
	c.shares = nil
	c.client.noteRoundTrip(now.Sub(asked))
	for _, l := range reply.Leases {
		var pieces []int
		for i := range min(max(l.More, 0), wire.MaxRun-1) + 1 {
			pieces = append(pieces, l.Piece+i)
		}
		c.beginLease(ctx, &openLease{Lease: l, pieces: pieces}, now)
	}
	return c.nextReport(reply, now)
}

// nextReport returns the time until the next report. It is shorter than the interval if the node wants more leases: a piece can
// become free at any time.
func (c *coordinator) nextReport(reply Reply, now time.Time) time.Duration {
	wait := c.interval
	if mirror, imports := c.wantedLeases(now); mirror+imports > 0 && reply.Retry > 0 {
		wait = min(wait, max(MinRetry, reply.Retry))
	}
	if pause := c.pausedUntil.Sub(now); pause > 0 {
		wait = min(wait, pause)
	}
	return wait
}

// wantedLeases returns how many leases of each kind the node can begin now.
func (c *coordinator) wantedLeases(now time.Time) (mirror, imports int) {
	if c.verifier.isComplete() {
		return 0, 0
	}
	if !now.Before(c.pausedUntil) && len(c.cfg.Registries()) > 0 {
		mirror = c.mirror.free()
	}
	return mirror, c.imports.free()
}

func (c *coordinator) newReport(now time.Time) Report {
	r := Report{Open: append(c.mirror.pieces(), c.imports.pieces()...), Run: 1, ImportRun: 1}
	r.Want, r.WantImports = c.wantedLeases(now)
	r.Complete = c.verifier.isComplete()
	if r.Complete {
		return r
	}
	r.Run, r.ImportRun = c.windowOf(&c.mirror, now).Run, c.windowOf(&c.imports, now).Run
	stuck := c.s.stuckPieces(now)
	c.repeatRequests(stuck, now)
	if c.s.mayBlame(now) {
		r.Stuck = c.offers.askOtherPeers(stuck, now)
	}
	c.s.describeHolders(&r, c.near, now)
	return r
}

// stuckPieces returns the pieces that peers have offered, but do not send.
func (s *Session) stuckPieces(now time.Time) []int {
	return s.offers.stuck(s.lastProgress(), s.budget.Patience(OrphanAfter, now), now)
}

// describeHolders adds to a report which pieces the node has, and who sends it nothing.
func (s *Session) describeHolders(r *Report, near []wire.Peer, now time.Time) {
	silent := s.activity.silentPeers(near, s.client.bannedHosts(), now)
	r.Have = s.storage.Bitmap()
	r.Doubts = s.zoneFailures.avoided(now)
	if s.mayBlame(now) {
		r.Doubts = append(r.Doubts, silent...)
	}
	r.OnlyOwnZone = s.zoneFailures.reachesOnlyOwnZone(now)
}

// repeatRequests lets the library request stuck pieces again. The pause doubles each time.
func (c *coordinator) repeatRequests(stuck []int, now time.Time) {
	if len(stuck) == 0 {
		c.repeats = 0
		return
	}
	if c.repeats > 0 && now.Before(c.repeatAt) {
		return
	}
	c.repeatAt = now.Add(retry.Policy{Base: SilentAfter, Max: time.Minute}.Backoff(c.repeats))
	c.repeats++
	c.s.repeatRequests(stuck)
}

// beginLease passes a lease on to be fetched. It ignores pieces that are invalid or no longer needed.
func (c *coordinator) beginLease(ctx context.Context, l *openLease, now time.Time) {
	queue := c.queueOf(l.Lease)
	l.pieces = slices.DeleteFunc(l.pieces, func(i int) bool { return !c.offers.mayLease(i) })
	if len(l.pieces) > 0 && queue.free() > 0 {
		c.s.noteLease(l)
		queue.add(ctx, l, c.windowOf(queue, now))
	}
}

// noteLease records that a lease begins.
func (s *Session) noteLease(l *openLease) {
	s.offers.setLeased(l.pieces, true)
	s.importing.Store(l.IsImport())
}

// connectPeers connects to known peers, in random order, up to MaxDialled of them. It does so at
// once if there are new peers, else every ReconnectInterval.
//
// Two nodes that dial each other at the same time can get two connections of the library. It could close one of them by
// comparing peer IDs. But then a hostile node could copy the ID of another node, and cut that node off.
func (c *coordinator) connectPeers(now time.Time, hasNew bool) {
	reconnect := !now.Before(c.reconnectAt)
	wasSlow := c.isSlow
	c.isSlow = c.s.budget.IsSlow()
	if reconnect || wasSlow != c.isSlow {
		c.s.leaveLibrary(now)
	}
	if !reconnect && !hasNew {
		return
	}
	connected := append(c.s.libraryAddrs(), c.s.links.addrs()...)
	if reconnect {
		c.reconnectAt = now.Add(ReconnectInterval)
		c.dialled = slices.DeleteFunc(c.dialled, func(addr string) bool { return !slices.Contains(connected, addr) })
	}
	addrs := c.usefulAddrs()
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	for _, addr := range addrs {
		if len(c.dialled) < MaxDialled && !slices.Contains(connected, addr) && !slices.Contains(c.dialled, addr) {
			c.dialled = append(c.dialled, addr)
			c.s.connect(addr, now)
		}
	}
}

// usefulAddrs returns the addresses that are worth dialling. closeCompletePeers closes connections between nodes that have
// all pieces. Idle nodes would otherwise repeat a TLS handshake for each blob and neighbour in every ReconnectInterval.
func (c *coordinator) usefulAddrs() (addrs []string) {
	if !c.verifier.isComplete() {
		return slices.Collect(maps.Values(c.known))
	}
	for _, p := range c.near {
		if !p.Complete {
			addrs = append(addrs, p.Addr)
		}
	}
	return addrs
}

// reportLeft reports that the node has left the swarm, so that its leases end at once. It is called after ctx has ended.
func (c *coordinator) reportLeft(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if _, err := c.cfg.Leaser.Announce(ctx, Report{Left: true}); err != nil {
		c.log.Debug("tracker did not receive that the node left", "error", err)
	}
}
