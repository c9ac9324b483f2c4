package gossip

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
)

// TestStarter: gossip waits for its keys, its name and its port, and only the port is a problem.
func TestStarter(t *testing.T) {
	var keys [][]byte
	name, taken := "", true
	s := &Starter{
		Config: Config{
			Bind: "127.0.0.1:0", Swarm: "127.0.0.1:1", Logger: slog.New(slog.DiscardHandler),
			SwarmKeys: func() []string { return nil },
		},
		Keys: func() [][]byte { return keys },
		Name: func() (string, bool) { return name, name != "" },
		ListenAPI: func(context.Context) (net.Listener, error) {
			if taken {
				return nil, syscall.EADDRINUSE
			}
			return net.Listen("tcp", "127.0.0.1:0")
		},
	}
	for _, step := range []struct {
		name             string
		change           func()
		problem, started bool
	}{
		{"no keys", func() { name = "a" }, false, false},
		{"no name", func() { name, keys = "", [][]byte{key(1)} }, false, false},
		{"no port", func() { name = "a" }, true, false},
		{"everything", func() { taken = false }, false, true},
	} {
		step.change()
		if err := s.Try(t.Context()); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		started := s.Started() != nil
		if started != step.started || strings.Contains(s.Problem(), "peer.gossip.port") != step.problem {
			t.Fatalf("%s: started is %t, and the problem is %q", step.name, started, s.Problem())
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := s.Run(ctx, func(g *Gossip, api net.Listener) error {
		defer api.Close()
		cancel()
		return g.Run(ctx)
	})
	if err != nil || ctx.Err() == nil {
		t.Errorf("the gossip has not run: %v", err)
	}
}
