package transfer

import (
	"context"
	"slices"
	"sync"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// joinedSwarm is a swarm in which the node takes part, with its session.
type joinedSwarm struct {
	transfer *transfer
	key      wire.Key
	session  *swarm.Session
	cancel   context.CancelFunc
	running  sync.WaitGroup
	ended    chan struct{} // closed when the session's Run has returned
	err      error         // from Run; valid when ended is closed
}

// joinSwarm joins the swarm of a torrent, and runs the session until the caller calls leave. The torrent's bytes begin
// at offset in the layer.
func (t *transfer) joinSwarm(ctx context.Context, torrent swarm.Torrent, storage swarm.Storage, offset int64) (*joinedSwarm, error) {
	m := t.manager
	desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: t.key.Digest, Size: t.size}
	registries := func() (all []swarm.Registry) {
		for _, repo := range t.repositories() {
			all = append(all, blobReader{repo, desc, offset})
		}
		return all
	}
	key := wire.Key{Digest: torrent.Digest, Root: torrent.Root}
	session, err := m.cfg.Swarm.Join(torrent, storage, swarm.JoinConfig{
		Registries: registries, Leaser: newAnnouncer(m.batcher, key, torrent.Size), Awaited: t.isAwaited,
	})
	if err != nil {
		return nil, err
	}
	j := runSession(ctx, session)
	j.transfer, j.key = t, key
	t.mu.Lock()
	t.joined = append(t.joined, j)
	t.mu.Unlock()
	m.swarmsChanged()
	return j, nil
}

func runSession(ctx context.Context, session *swarm.Session) *joinedSwarm {
	working, cancel := context.WithCancel(ctx)
	j := &joinedSwarm{session: session, cancel: cancel, ended: make(chan struct{})}
	j.running.Go(func() {
		defer close(j.ended)
		j.err = session.Run(working)
	})
	return j
}

// whenComplete calls done when the session has all pieces, or has ended.
func (j *joinedSwarm) whenComplete(done func()) {
	j.running.Go(func() {
		select {
		case <-j.session.Done():
		case <-j.ended:
		}
		done()
	})
}

// stop ends the session, and returns its error.
func (j *joinedSwarm) stop() error {
	j.cancel()
	j.running.Wait()
	return j.err
}

// leave leaves the swarm. It returns the error with which the session failed, if any.
func (j *joinedSwarm) leave() error {
	err := j.stop()
	t := j.transfer
	t.mu.Lock()
	t.joined = slices.DeleteFunc(t.joined, func(other *joinedSwarm) bool { return other == j })
	t.past = add(t.past, j.session.Stats())
	t.mu.Unlock()
	t.manager.swarmsChanged()
	return err
}

func (t *transfer) swarmKeys() (keys []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, j := range t.joined {
		keys = append(keys, j.key.String())
	}
	return keys
}
