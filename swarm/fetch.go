package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// fetchBuffer is how many bytes are read, hashed and written at once.
	fetchBuffer = 256 << 10
	// fetchRounds is how many times the node tries each registry for a piece before it gives up the lease.
	fetchRounds = 3
	// maxWrongCopies limits the wrong copies of a piece. With n registries, the node gives up after n*maxWrongCopies.
	// After that, the node gives up with a RootError.
	maxWrongCopies = 3
	// preferFirstAfter is how long the node uses another registry after the first one failed.
	preferFirstAfter = 15 * time.Second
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

// fetchResult is the outcome of a lease.
type fetchResult struct {
	lease wire.Lease
	err   error // nil means that the node has the piece
}

// fetchLeases fetches leased pieces until ctx ends.
func (s *Session) fetchLeases(ctx context.Context, leases <-chan wire.Lease, results chan<- fetchResult) error {
	buf := make([]byte, fetchBuffer)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case l := <-leases:
			err := s.fetchLease(ctx, l, buf)
			if _, fatal := errors.AsType[*RootError](err); fatal {
				return err
			}
			select {
			case results <- fetchResult{l, err}:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// fetchLease fetches a leased piece, and announces it to the peers. If a node in another zone does not send the piece,
// fetchLease falls back to the registries.
func (s *Session) fetchLease(ctx context.Context, l wire.Lease, buf []byte) error {
	if l.IsImport() {
		err := s.fetchPiece(ctx, zoneNode{s, l.Addr}, l.Piece, buf, &s.imported)
		if err == nil {
			s.zoneFailures.addSuccess()
			s.bt.Piece(l.Piece).UpdateCompletion()
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		s.zoneFailures.add(l.From, errors.Is(err, errWrongPiece), time.Now())
		s.log.Info("node in another zone does not send a leased piece", "piece", l.Piece, "peer", l.From, "error", err)
	}
	return s.fetchFromRegistries(ctx, l.Piece, buf)
}

// fetchFromRegistries fetches piece i from the first registry that has it. It tries all of them fetchRounds times.
func (s *Session) fetchFromRegistries(ctx context.Context, i int, buf []byte) error {
	registries := s.cfg.Registries()
	n := len(registries)
	if n == 0 {
		return errors.New("no registry to fetch from")
	}
	var last error
	var verifying []CheckingRegistry // registries that are still verifying their copy
	for try := range fetchRounds * n {
		if try > 0 && try%n == 0 {
			for _, registry := range verifying { // no other registry has the piece, so wait for these
				s.verifyCopy(ctx, registry)
			}
			verifying = nil
			if retry.Sleep(ctx, roundPauses.Pause(try/n-1)) != nil {
				return ctx.Err()
			}
		}
		k := s.registries.choose() % n
		err := s.fetchPiece(ctx, registries[k], i, buf, &s.fromRegistry)
		switch {
		case err == nil:
			s.bt.Piece(i).UpdateCompletion()
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errWrongPiece):
			if s.registries.addWrongCopy(i) >= maxWrongCopies*n {
				return &RootError{Digest: s.torrent.Digest, Piece: i}
			}
			if registry, ok := registries[k].(CheckingRegistry); ok && !s.verifyCopyBriefly(ctx, registry) {
				verifying = append(verifying, registry)
			}
		}
		last = fmt.Errorf("piece %d of %s: %w", i, s.torrent.Digest, err)
		s.registries.addFailure(k, n)
	}
	return last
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

// fetchPiece reads piece i from a registry, writes it, and verifies it. It adds the received bytes to count.
func (s *Session) fetchPiece(ctx context.Context, from Registry, i int, buf []byte, count *atomic.Int64) error {
	start, length := s.torrent.span(i)
	body, err := from.Range(ctx, start, length)
	if err != nil {
		return err
	}
	defer body.Close()
	for at := int64(0); at < length; {
		part := buf[:min(int64(len(buf)), length-at)]
		if err := s.client.wait(ctx, len(part)); err != nil {
			return err
		}
		n, err := io.ReadFull(body, part)
		count.Add(int64(n))
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", at+int64(n), length, err)
		}
		if _, err := s.verifier.write(i, buf[:n], at); err != nil {
			return err
		}
		at += int64(n)
	}
	return s.verifier.finishPiece(i)
}

// registryChoice remembers which registry works. The first one is preferred.
type registryChoice struct {
	mu          sync.Mutex
	current     int
	since       time.Time
	wrongCopies map[int]int // by piece
}

// choose returns the index of the registry to ask.
func (r *registryChoice) choose() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != 0 && time.Since(r.since) > preferFirstAfter {
		r.current = 0
	}
	return r.current
}

// addFailure moves on to the next of n registries, unless another fetch has already done that.
func (r *registryChoice) addFailure(failed, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current%n == failed {
		r.current, r.since = (failed+1)%n, time.Now()
	}
}

// addWrongCopy counts a wrong copy of piece i, and returns how many there were.
func (r *registryChoice) addWrongCopy(i int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.wrongCopies == nil {
		r.wrongCopies = map[int]int{}
	}
	r.wrongCopies[i]++
	return r.wrongCopies[i]
}
