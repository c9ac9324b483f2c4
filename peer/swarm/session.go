package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// JoinConfig configures a Session.
type JoinConfig struct {
	Leaser Leaser
	// Registries returns the registries that have the blob, in the order of preference. The list can change. nil means that
	// there are none.
	Registries func() []Registry
	// Awaited reports whether a Pod waits for the blob. nil means never.
	Awaited func() bool
}

// Stats counts the bytes that a Session has transferred, without protocol headers.
type Stats struct {
	FromRegistry int64 // received from registries and mirrors
	Spare        int64 // part of FromRegistry: received from an idle mirror although other nodes had it
	FromPeers    int64 // received from other nodes
	Imported     int64 // part of FromPeers: received on leases from other zones
	ByRanges     int64 // part of FromPeers: received from the same zone by HTTP instead of BitTorrent
	Sent         int64 // sent to other nodes
	Wasted       int64 // part of FromRegistry and FromPeers: received twice, or wrong; 0 until the node has all pieces
}

// Session is the participation of one node in one swarm.
type Session struct {
	client *Client
	// All Sessions of the Client share these.
	budget            *ranges.Budget
	tuner             *readahead.Tuner
	transfer          *rangeTransfer
	neighbourFailures *holderFailures

	log          *slog.Logger
	torrent      Torrent
	pieceLength  int64
	storage      Storage
	cfg          JoinConfig
	hash         metainfo.Hash
	bt           *torrent.Torrent
	verifier     *verifier
	offers       *offers
	activity     peerActivity
	pauses       patience.Pauses // of this process, while it lacks pieces
	slackEnds    time.Time
	failover     ranges.Failover // among the registries
	zoneFailures holderFailures
	links        *links
	unannounced  unannounced
	spare        atomic.Pointer[spareMirror] // nil while the node fetches from the mirror only on leases
	importing    atomic.Bool                 // the last lease was from another zone
	failed       chan error                  // the first fatal error

	heldAtStart  int64        // bytes
	fromRegistry atomic.Int64 // bytes
	fromSpare    atomic.Int64 // part of fromRegistry
	imported     atomic.Int64 // bytes from other zones
	byRanges     atomic.Int64 // bytes of ranges from neighbours
	exported     atomic.Int64 // bytes of ranges to other nodes
	lastPiece    atomic.Int64 // when the last piece was completed, or the Session began (UnixNano)
	lastBlock    atomic.Int64 // when the last block from a peer arrived (UnixNano)
	near         atomic.Int64 // how many peers the Leaser has named
	final        atomic.Pointer[Stats]

	// See streams.go.
	nearDownloading atomic.Int64  // how many of near lack pieces
	tuned           atomic.Int64  // the connections that the Client's tuner last proposed
	retuned         chan struct{} // receives a signal when tuned changes

	mu          sync.Mutex
	wrongCopies map[int]int // from registries, by piece
	peers       map[*torrent.Peer]*connectedPeer
	problem     error // see Trouble
}

// Join adds the node to the swarm of a blob. From now on, the node sends the pieces in storage to its peers. It fetches the
// missing pieces when Run is called. The caller has to call Run.
func (c *Client) Join(t Torrent, storage Storage, cfg JoinConfig) (*Session, error) {
	if err := t.validate(); err != nil {
		return nil, err
	}
	info, err := t.info()
	if err != nil {
		return nil, err
	}
	if cfg.Registries == nil {
		cfg.Registries = func() []Registry { return nil }
	}
	s := &Session{
		client: c, budget: &c.budget, tuner: c.tuner, transfer: c.ranges,
		neighbourFailures: &c.neighbours, log: c.log.With("digest", t.Digest),
		torrent: t, pieceLength: model.PieceLength(t.Size), storage: storage, cfg: cfg,
		hash: metainfo.HashBytes(info), offers: newOffers(len(t.Pieces)),
		failed: make(chan error, 1), wrongCopies: map[int]int{}, peers: map[*torrent.Peer]*connectedPeer{},
		slackEnds:   time.Now().Add(c.slack),
		retuned:     make(chan struct{}, 1),
		links:       newLinks(),
		unannounced: unannounced{pieceList: pieceList{added: make(chan struct{}, 1)}},
	}
	s.verifier = newVerifier(t, storage, s.onPiece, s.fail)
	s.lastPiece.Store(time.Now().UnixNano())
	for i := range t.Pieces {
		if storage.Have(i) {
			_, n := t.span(i)
			s.heldAtStart += n
			s.offers.received(i)
		}
	}
	// The Session is registered first, because peers can connect before AddTorrentOpt returns.
	c.mu.Lock()
	if c.sessions[s.hash] != nil {
		c.mu.Unlock()
		return nil, fmt.Errorf("blob %s: the node is in its swarm already", t.Digest)
	}
	c.sessions[s.hash] = s
	c.mu.Unlock()
	s.bt, _ = c.bt.AddTorrentOpt(torrent.AddTorrentOpts{
		InfoHash:                 s.hash,
		Storage:                  s.verifier,
		InfoBytes:                info,
		ChunkSize:                BlockSize,
		DisableInitialPieceCheck: true,
	})
	if s.bt.Info() == nil {
		s.leave()
		return nil, fmt.Errorf("blob %s: the torrent library refused its info", t.Digest)
	}
	s.wantLastPiece()
	return s, nil
}

// Run fetches the missing pieces, sends pieces to others, and reports to the Leaser, until ctx ends. The end of ctx is
// not an error. Run returns an error only if a retry would not help: an error of the Storage, or a *RootError.
func (s *Session) Run(ctx context.Context) error {
	group, work := errgroup.WithContext(ctx)
	co := newCoordinator(s)
	group.Go(func() error { return s.fetchOffered(work) })
	group.Go(func() error { return s.announcePieces(work) })
	group.Go(func() error { return s.spreadNews(work) })
	group.Go(func() error { return s.followSpare(work) })
	group.Go(func() error { return s.closeCompletePeers(work) })
	group.Go(func() error { return co.run(work) })
	group.Go(func() error {
		select {
		case err := <-s.failed:
			return err
		case <-work.Done():
			return nil
		}
	})
	err := group.Wait()
	final := s.Stats()
	s.final.Store(&final)
	s.leave()
	co.reportLeft(ctx)
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

func (s *Session) leave() {
	s.links.close()
	s.bt.Drop()
	s.verifier.stop()
	s.client.removeSession(s.hash)
}

// Done returns a channel that is closed when the Storage has all pieces.
func (s *Session) Done() <-chan struct{} { return s.verifier.done }

// Missing returns the number of missing pieces.
func (s *Session) Missing() int { return int(s.verifier.missing.Load()) }

// Trouble returns why the last leased piece could not be fetched. It returns nil once another piece has arrived.
func (s *Session) Trouble() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.problem
}

func (s *Session) setTrouble(err error) {
	s.mu.Lock()
	s.problem = err
	s.mu.Unlock()
}

// Stats returns the counts so far.
func (s *Session) Stats() Stats {
	if f := s.final.Load(); f != nil {
		return *f
	}
	counts := s.bt.Stats()
	out := Stats{
		FromRegistry: s.fromRegistry.Load(),
		Spare:        s.fromSpare.Load(),
		FromPeers:    counts.BytesReadData.Int64() + s.imported.Load() + s.byRanges.Load(),
		Imported:     s.imported.Load(),
		ByRanges:     s.byRanges.Load(),
		Sent:         counts.BytesWrittenData.Int64() + s.exported.Load(),
	}
	if s.verifier.isComplete() {
		out.Wasted = max(0, out.FromRegistry+out.FromPeers-(s.torrent.Size-s.heldAtStart))
	}
	return out
}

// onPiece is called when a piece is complete.
func (s *Session) onPiece(i int) {
	s.lastPiece.Store(time.Now().UnixNano())
	s.offers.received(i)
	s.setTrouble(nil)
}

// noteBlock records that a neighbour has sent a block.
func (s *Session) noteBlock(host string, now time.Time) {
	s.lastBlock.Store(now.UnixNano())
	s.activity.addBlock(host, now)
}

func (s *Session) lastBlockAt() time.Time { return time.Unix(0, s.lastBlock.Load()) }

// lastProgress returns when the last block or piece arrived, or when the Session began.
func (s *Session) lastProgress() time.Time {
	return time.Unix(0, max(s.lastPiece.Load(), s.lastBlock.Load()))
}

// mayBlame reports whether other nodes are at fault if their pieces are late. Only then is a piece
// worth a second copy.
func (s *Session) mayBlame(now time.Time) bool {
	return !now.Before(s.slackEnds) && !s.pauses.ExcuseOthers(time.Now())
}

// fail ends the Session. Only the first error counts.
func (s *Session) fail(err error) {
	select {
	case s.failed <- err:
	default:
	}
}

// wantLastPiece requests the last missing piece, which is leased last. The library makes and accepts no connections while a
// node neither has nor wants a piece.
func (s *Session) wantLastPiece() {
	for i := range slices.Backward(s.torrent.Pieces) {
		if !s.storage.Have(i) {
			s.offers.keepWanted(i)
			s.bt.DownloadPieces(i, i+1)
			return
		}
	}
}

// repeatRequests makes the library offer pieces to all idle peers again. They take blocks that were rejected, or that were
// requested more than StealRequestGrace ago. Younger requests stay where they are: CancelPieces does not withdraw them.
func (s *Session) repeatRequests(pieces []int) {
	for _, i := range pieces {
		s.bt.CancelPieces(i, i+1)
		s.bt.DownloadPieces(i, i+1)
	}
}

// closeCompletePeers waits until the node has all pieces. From then on, it closes the connections to peers that also have all
// pieces, so that others can connect.
func (s *Session) closeCompletePeers(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.Done():
	}
	for {
		for _, peer := range s.offers.completePeers() {
			if conn, ok := peer.(io.Closer); ok {
				_ = conn.Close() // never returns an error
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.offers.completed:
		}
	}
}
