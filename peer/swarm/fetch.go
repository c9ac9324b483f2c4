package swarm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// fetchRounds is how many times the node tries each registry for a piece before it gives up the lease.
	fetchRounds = 3
	// maxWrongCopies limits the wrong copies of a piece. With n registries, the node gives up after n*maxWrongCopies.
	// After that, the node gives up with a RootError.
	maxWrongCopies = 3
	// verifyTime is how long a registry that sent wrong bytes may take to verify its copy before the node asks the next one.
	verifyTime = time.Second
)

// roundPauses are about 0.4 s before the second round of fetchRounds, and 0.8 s before the third.
var roundPauses = retry.Policy{Base: 533 * time.Millisecond, Max: time.Minute}

// RootError means that no registry has the bytes that the manifest's pieces root describes. Either the manifest is wrong, or
// all registries are. Fetching the blob again does not help.
type RootError struct {
	Digest digest.Digest
	Piece  int
}

// Error implements error.
func (e *RootError) Error() string {
	return fmt.Sprintf("blob %s: piece %d in every registry contradicts the pieces root in the manifest: the manifest is wrong, or the registries have damaged copies", e.Digest, e.Piece)
}

// readRun fetches a run from a holder, verifies its pieces, and announces them. received is called after each read.
func (s *Session) readRun(ctx context.Context, from ranges.Holder, run ranges.Run, way ranges.Way, received func(n int64, now time.Time)) (rest ranges.Run, err error) {
	reader := ranges.Reader{
		Size: s.torrent.Size, PieceLength: s.pieceLength, Wait: s.client.wait,
		To: &rangePieces{verifier: s.verifier, finished: s.unannounced.add},
		Received: func(n int) {
			now := time.Now()
			s.countReceived(way, int64(n), now)
			received(int64(n), now)
		},
	}
	if way == ranges.Neighbours {
		reader.Wait = s.client.waitForPeers
	}
	s.tuner.CountRunning(1, time.Now())
	defer func() { s.tuner.CountRunning(-1, time.Now()) }()
	return reader.Read(ctx, from, run)
}

// fetchLeased fetches a part of a lease. If a node in another zone does not send it, the registries are asked.
func (s *Session) fetchLeased(ctx context.Context, l wire.Lease, run ranges.Run) (err error) {
	if l.IsImport() {
		run, err = s.importRun(ctx, l.Addr, run)
		switch {
		case err == nil:
			s.zoneFailures.addSuccess()
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case !errors.Is(err, errOverwritten):
			s.zoneFailures.add(l.From, errors.Is(err, errWrongPiece), time.Now())
		}
		s.log.Info("node in another zone does not send a leased piece", "piece", run.First, "peer", l.From, "error", err)
	}
	return s.fetchFromRegistries(ctx, run)
}

// importRun fetches a run from a node in another zone. That node gets a second try if this process has
// stood still, because every timeout may have passed meanwhile.
func (s *Session) importRun(ctx context.Context, addr string, run ranges.Run) (rest ranges.Run, err error) {
	from, count := s.nodeInOtherZone(addr), func(n int64, _ time.Time) { s.imported.Add(n) }
	rest, err = s.readFromNode(ctx, from, run, ranges.Zones, count)
	if err != nil && !errors.Is(err, errWrongPiece) && s.pauses.ExcuseOthers(time.Now()) {
		return s.readFromNode(ctx, from, rest, ranges.Zones, count)
	}
	return rest, err
}

func (s *Session) readFromRegistry(ctx context.Context, from Registry, run ranges.Run) (rest ranges.Run, err error) {
	return s.readRun(ctx, from, run, ranges.Mirror, func(n int64, _ time.Time) { s.fromRegistry.Add(n) })
}

// fetchFromRegistries fetches a run from the first registry that has it. It tries all of them fetchRounds times.
func (s *Session) fetchFromRegistries(ctx context.Context, run ranges.Run) (err error) {
	registries := s.cfg.Registries()
	if len(registries) == 0 {
		return errors.New("no registry to fetch from")
	}
	for round := 0; ; round++ {
		var verifying []CheckingRegistry // registries that are still verifying their copy
		for k := range s.failover.Order(len(registries)) {
			run, err = s.readFromRegistry(ctx, registries[k], run)
			if err == nil || ctx.Err() != nil {
				return ctx.Err()
			}
			if !errors.Is(err, errWrongPiece) {
				continue
			}
			copies := s.addWrongCopy(run.First)
			if copies >= maxWrongCopies*len(registries) {
				return &RootError{Digest: s.torrent.Digest, Piece: run.First}
			}
			if registry, ok := registries[k].(CheckingRegistry); ok && !s.verifyCopyBriefly(ctx, registry) {
				verifying = append(verifying, registry)
			}
		}
		if round == fetchRounds-1 {
			return fmt.Errorf("piece %d of %s: %w", run.First, s.torrent.Digest, err)
		}
		for _, registry := range verifying { // no other registry has the piece, so wait for these
			s.verifyCopy(ctx, registry)
		}
		if retry.Sleep(ctx, roundPauses.Pause(round)) != nil {
			return ctx.Err()
		}
	}
}

// addWrongCopy counts a wrong copy of piece i from a registry, and returns how many there were.
func (s *Session) addWrongCopy(i int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wrongCopies[i]++
	return s.wrongCopies[i]
}

// verifyCopyBriefly is verifyCopy with a timeout of verifyTime. Verifying a large blob takes minutes.
func (s *Session) verifyCopyBriefly(ctx context.Context, registry CheckingRegistry) bool {
	ctx, cancel := context.WithTimeout(ctx, verifyTime)
	defer cancel()
	return s.verifyCopy(ctx, registry)
}

// verifyCopy asks a registry to verify its copy of the blob. It returns false if ctx ended before the registry was
// done.
func (s *Session) verifyCopy(ctx context.Context, registry CheckingRegistry) bool {
	err := registry.ReportWrongBytes(ctx)
	if ctx.Err() != nil {
		return false
	}
	if err != nil {
		s.log.Warn("registry does not verify a blob of which it sent wrong bytes", "error", err)
	}
	return true
}
