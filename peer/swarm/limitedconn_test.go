package swarm

import (
	"context"
	"errors"
	"sync"
	"testing"

	"golang.org/x/time/rate"
)

// newSwarmWithoutRegistry returns a swarm whose nodes get pieces only from each other, and all use the limiter.
func newSwarmWithoutRegistry(t *testing.T, download *rate.Limiter) *swarmUnderTest {
	s := newSwarm(t, testSize)
	down := errors.New("connection refused")
	s.registry.err.Store(&down)
	s.configure = func(cfg *Config) { cfg.Download = download }
	return s
}

// TestDownloadLimitCountsPeers: all bytes from a peer pass the limiter.
func TestDownloadLimitCountsPeers(t *testing.T) {
	const burst = 4 * testSize
	download := rate.NewLimiter(1, burst)
	s := newSwarmWithoutRegistry(t, download)
	s.start(func(int) bool { return true })
	s.wait(s.start(none))
	if used := burst - download.Tokens(); used < testSize*99/100 {
		t.Errorf("%.0f of %d bytes have passed the limiter", used, testSize)
	}
	s.close()
}

// TestConnectsAtDownloadLimit: nodes connect although other transfers always wait for their limiter.
func TestConnectsAtDownloadLimit(t *testing.T) {
	download := rate.NewLimiter(64<<20, BlockSize)
	ctx, cancel := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	for range 4 {
		others.Go(func() {
			for download.WaitN(ctx, BlockSize) == nil {
			}
		})
	}
	s := newSwarmWithoutRegistry(t, download)
	s.start(func(int) bool { return true })
	s.wait(s.start(none))
	s.close()
}
