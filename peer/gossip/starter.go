package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/retry"
)

// startRetry is how often a Starter tries again.
const startRetry = 500 * time.Millisecond

// Starter starts gossip as soon as the node has its name and keys, and its ports are free. Until
// then, the peer works with the tracker alone.
type Starter struct {
	// Config needs a Logger. The functions below give its Name, Keys and API.
	Config Config
	// Name returns the name of the node, or false while that is unknown. nil means Config.Name.
	Name func() (string, bool)
	// Keys returns the current keys, or none while they are unknown. nil means Config.Keys.
	Keys func() [][]byte
	// ListenAPI opens the port on which the caller will serve Gossip.Handler. Required.
	ListenAPI func(context.Context) (net.Listener, error)

	api    net.Listener
	gossip atomic.Pointer[Gossip]
	// obstacle says why the node cannot listen. It is nil if nothing has failed.
	obstacle atomic.Pointer[error]
	// keying is held while keys are read and passed on, so that no change is missed.
	keying sync.Mutex
}

// Started returns the gossip, or nil if it has not started yet.
func (s *Starter) Started() *Gossip { return s.gossip.Load() }

// Try starts to listen, unless the keys, the name or the ports are not available yet. An error
// means that the configuration is wrong.
func (s *Starter) Try(ctx context.Context) error {
	s.keying.Lock()
	defer s.keying.Unlock()
	if s.Started() != nil {
		return nil
	}
	cfg := s.Config
	if s.Keys != nil {
		if cfg.Keys = s.Keys(); len(cfg.Keys) == 0 {
			return nil
		}
	}
	if s.Name != nil {
		var known bool
		if cfg.Name, known = s.Name(); !known {
			return nil
		}
	}
	err := s.listen(ctx, cfg)
	if errors.Is(err, syscall.EADDRINUSE) {
		if s.obstacle.Swap(&err) == nil {
			cfg.Logger.Error("gossip is off until its ports are free", "error", err)
		}
		return nil
	}
	s.obstacle.Store(nil)
	return err
}

func (s *Starter) listen(ctx context.Context, cfg Config) (err error) {
	if s.api == nil {
		if s.api, err = s.ListenAPI(ctx); err != nil {
			return err
		}
	}
	cfg.API = s.api.Addr().String()
	g, err := New(cfg)
	if err != nil {
		return err
	}
	s.gossip.Store(g)
	cfg.Logger.Info("listening", "what", "gossip", "addr", g.Addr())
	return nil
}

// Run repeats Try until gossip has started, and then calls run. It returns nil if ctx ends first.
func (s *Starter) Run(ctx context.Context, run func(g *Gossip, api net.Listener) error) error {
	for s.Started() == nil {
		if !retry.SleepAbout(ctx, startRetry) {
			return nil
		}
		if err := s.Try(ctx); err != nil {
			return err
		}
	}
	return run(s.Started(), s.api)
}

// SettingsChanged passes new keys and a new zone on to the gossip.
func (s *Starter) SettingsChanged() {
	s.keying.Lock()
	defer s.keying.Unlock()
	g := s.Started()
	if g == nil {
		return
	}
	if s.Keys != nil {
		if err := g.SetKeys(s.Keys()); err != nil {
			s.Config.Logger.Error("the old gossip keys stay in use", "error", err)
		}
	}
	g.SwarmsChanged() // announces the zone, too
}

// Problem tells users of a port that another program has taken, or of peers that this node cannot
// reach. It returns "" if there is no problem.
func (s *Starter) Problem() string {
	if err := s.obstacle.Load(); err != nil {
		return fmt.Sprintf("gossip is off, because another program on the node has its port (%v): "+
			"end that program, or choose other ports with the Helm values peer.gossip.port and peer.gossip.apiPort", *err)
	}
	g := s.Started()
	if g == nil {
		return ""
	}
	port := func(addr string) string {
		_, port, _ := net.SplitHostPort(addr)
		return port
	}
	ports := fmt.Sprintf("TCP %s, TCP %s, and TCP and UDP %s", port(s.Config.Swarm), port(s.api.Addr().String()), port(g.Addr()))
	return reach.Explain(g.failures(), ports)
}
