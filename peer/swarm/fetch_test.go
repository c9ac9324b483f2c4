package swarm

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestRegistrySendsWrongBytes(t *testing.T) {
	t.Run("now and then", func(t *testing.T) {
		s := newSwarm(t, testSize)
		s.registry.spoil.Store(2)
		s.wait(s.start(none))
		s.close()
	})
	t.Run("always", func(t *testing.T) {
		s := newSwarm(t, testSize)
		s.registry.spoil.Store(1 << 40)
		n := s.start(none)
		err := wait.Receive(t, "the session ends", n.ended)
		if _, ok := errors.AsType[*RootError](err); !ok {
			t.Errorf("got %v, want a RootError", err)
		}
		for i := range s.blob.torrent.Pieces {
			if n.storage.Have(i) {
				t.Errorf("piece %d is marked as complete", i)
			}
		}
		n.ended <- nil
		s.close()
	})
}

// busy is a registry that sends wrong bytes, and then verifies its copy for minutes.
type busy struct{ registry }

func (*busy) ReportWrongBytes(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// While a registry verifies its copy, the node asks the next one.
func TestRegistryVerifiesItsCopy(t *testing.T) {
	s := newSwarm(t, 1<<20)
	wrong := &busy{registry{bytes: s.blob.bytes}}
	wrong.spoil.Store(1 << 40)
	s.first = []Registry{wrong}
	n := s.start(none)
	select {
	case <-n.session.Done():
	case <-time.After(30 * time.Second):
		t.Error("the node waits for the registry that sent wrong bytes")
	}
	s.close()
}
