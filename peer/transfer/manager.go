package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// ErrClosed means that the node is shutting down, and that the layer is not complete.
var ErrClosed = errors.New("the node shuts down")

// Config holds the node's identity and the dependencies of its transfers.
type Config struct {
	// Name is the node's name, as in its certificate. Zone and Rack say where the node is.
	Name, Zone, Rack string
	// DefaultZone returns the zone if Zone is "". Its answer may change. It may be nil.
	DefaultZone func() string
	Store       *store.Store
	Swarm       *swarm.Client
	Registries  *Registries
	// Tracker gives leases and knows the other peers. nil means that there is none.
	Tracker *client.Client
	// Finder finds other peers while no tracker answers. nil disables this fallback.
	Finder PeerFinder
	// Adopt are folders with files that were on the node before Shoal was installed. See peer.Config.
	Adopt []string
	// Wait is called before n bytes are read from a registry without a swarm. It may delay the read. nil means no
	// delay. The Swarm has the same function for its own reads.
	Wait func(ctx context.Context, n int) error
	// Logger may be nil.
	Logger *slog.Logger
	// Slack is for tests.
	Slack patience.Slack
}

func (c Config) zone() string {
	if c.DefaultZone == nil {
		return c.Zone
	}
	return cmp.Or(c.Zone, c.DefaultZone())
}

// Manager runs the node's transfers, one for each layer.
type Manager struct {
	cfg     Config
	log     *slog.Logger
	contact trackerContact
	batcher *batcher
	running sync.WaitGroup // transfers

	mu        sync.Mutex
	transfers map[store.Key]*transfer     // those that new users can join
	changing  map[store.Key]chan struct{} // layers whose transfer is starting or ending; closed when done
	open      map[*transfer]bool          // all that have not ended, including failed ones
	past      swarm.Stats                 // of transfers that have ended
	changed   chan struct{}               // see Changed
}

// New returns a Manager without transfers.
func New(cfg Config) *Manager {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Wait == nil {
		cfg.Wait = func(context.Context, int) error { return nil }
	}
	m := &Manager{
		cfg: cfg, log: cfg.Logger, transfers: map[store.Key]*transfer{}, changing: map[store.Key]chan struct{}{},
		open: map[*transfer]bool{}, changed: make(chan struct{}),
		contact: trackerContact{log: cfg.Logger, slack: cfg.Slack.Tracker},
	}
	m.batcher = newBatcher(cfg, &m.contact)
	return m
}

// RawBlob describes a blob without a pieces root to the store. A manifest can give a blob a wrong size, and must not
// spoil the blob for an image that gives the right one. So the store keeps blobs of different sizes apart.
func RawBlob(d digest.Digest, size int64) store.Spec {
	return store.Spec{Digest: d, Size: size, Scope: RawScope(size)}
}

// RawScope is the scope of a raw blob of size bytes. See store.Key.
func RawScope(size int64) string { return fmt.Sprintf("%d bytes", size) }

// Request names a layer, and an image that contains it.
type Request struct {
	// Spec describes the layer to the store. Open finds its hashes.
	store.Spec
	// Reference names the image. The layer is read from the image's repository.
	Reference string
	// Login makes the registry decide whether a Pod with this login may read the layer. See Registries.Open.
	Login *Login
	// AnyRoot accepts a layer with the same digest and size that the node has or fetches with another pieces root.
	// Only its sha256 shows that it is the right one, so the transfer computes that. See Layer.WaitAt.
	AnyRoot bool
	// Streamed means that the user reads a raw blob while it arrives. The node then begins without swarms, over one
	// connection, if no other node wants the blob. Only the request that starts the transfer decides that.
	Streamed bool
	// Awaited reports whether a Pod waits for the layer. It is called without locks. nil means never.
	Awaited func() bool
	// Held reports whether the layer should leave the link to others. The transfer pauses while that is true for all of
	// its users. It is called without locks. nil means never.
	Held func() bool
}

// Open starts the transfer of a layer, or joins it if the layer has other users. The caller closes the Layer. Open
// waits for the layer's piece hashes, but not for its pieces. The error is a *model.OrdinaryError if no registry has
// the hashes.
func (m *Manager) Open(ctx context.Context, r Request) (*Layer, error) {
	repos, err := m.cfg.Registries.OpenBlob(r.Reference, r.Digest, r.Login)
	if err != nil {
		return nil, err
	}
	layer, err := m.openLayer(ctx, r, repos)
	if err != nil {
		repos.Close()
		return nil, err
	}
	if r.AnyRoot {
		layer.hurryDigest()
	}
	m.mu.Lock()
	layer.awaited, layer.held = r.Awaited, r.Held
	m.mu.Unlock()
	return layer, nil
}

func (m *Manager) openLayer(ctx context.Context, r Request, repos Repositories) (*Layer, error) {
	if r.AnyRoot {
		if layer := m.joinAnyRoot(r.Digest, r.Size, repos); layer != nil {
			return layer, nil
		}
		if stored, err := m.cfg.Store.FindLayer(ctx, r.Digest, r.Size); err == nil { // otherwise it is fetched
			r.Spec = stored
		}
	}
	if r.Layer != nil && r.Hashes == nil {
		var err error
		if r.Hashes, err = m.fetchHashLayer(ctx, *r.Layer, repos); err != nil {
			return nil, err
		}
	}
	key := r.Key()
	if err := m.lockUnchanging(ctx, key); err != nil {
		return nil, err
	}
	if t := m.transfers[key]; t != nil && t.failure() == nil {
		defer m.mu.Unlock()
		return t.addUser(repos), nil
	}
	done := m.markChanging(key)
	m.mu.Unlock()
	defer done()
	return m.start(ctx, r, repos)
}

// joinAnyRoot joins the transfer of a layer with this digest and size. It returns nil if there is none.
func (m *Manager) joinAnyRoot(d digest.Digest, size int64, repos Repositories) *Layer {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, t := range m.transfers {
		isSame := key.Digest == d && t.size == size
		if isSame && t.failure() == nil && !t.blob.Contradicted() {
			return t.addUser(repos)
		}
	}
	return nil
}

// lockUnchanging waits until the transfer of key is neither starting nor ending, and locks m.mu. A node cannot be in
// the same swarm twice, so a transfer has to end before the next one starts.
func (m *Manager) lockUnchanging(ctx context.Context, key store.Key) error {
	for {
		m.mu.Lock()
		changing := m.changing[key]
		if changing == nil {
			return nil
		}
		m.mu.Unlock()
		select {
		case <-changing:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// markChanging makes lockUnchanging wait until the returned function is called. m.mu must be held when calling
// markChanging, and must not be held when calling done.
func (m *Manager) markChanging(key store.Key) (done func()) {
	changing := make(chan struct{})
	m.changing[key] = changing
	return func() {
		m.mu.Lock()
		delete(m.changing, key)
		m.mu.Unlock()
		close(changing)
	}
}

// start opens the layer's blob in the store and runs the transfer. m.mu is not held, because the store may have to hash
// what it has of the layer.
func (m *Manager) start(ctx context.Context, r Request, repos Repositories) (*Layer, error) {
	blob, err := m.cfg.Store.CreateBlob(ctx, r.Spec)
	if err != nil {
		return nil, err
	}
	working, cancel := context.WithCancel(context.WithoutCancel(ctx))
	t := newTransfer(m, r.Spec, blob, cancel)
	m.mu.Lock()
	m.transfers[t.key], m.open[t] = t, true
	layer := t.addUser(repos)
	m.mu.Unlock()
	m.running.Go(func() {
		defer close(t.ended)
		t.run(working, r)
	})
	return layer, nil
}

// fetchHashLayer returns the layer's piece hashes: from the tracker, or else from a registry. It returns nil if the
// store has them already.
func (m *Manager) fetchHashLayer(ctx context.Context, layer model.Layer, repos Repositories) (model.HashLayer, error) {
	if blob, err := m.cfg.Store.OpenBlob(ctx, store.LayerKey(layer)); err == nil {
		return nil, blob.Close()
	}
	key := wire.Key{Digest: layer.Digest, Root: layer.Root}
	var hashes model.HashLayer
	err := m.CallTracker(ctx, func(ctx context.Context) (err error) {
		hashes, err = m.cfg.Tracker.Hashes(ctx, key, layer.Size)
		return err
	})
	if err == nil {
		return hashes, nil
	}
	hashes, err = AskUntilAnswered(ctx, repos, func(r *registry.Repository) (model.HashLayer, error) {
		return model.FetchHashLayer(ctx, r, layer)
	})
	if err != nil {
		return nil, err
	}
	err = m.CallTracker(ctx, func(ctx context.Context) error { return m.cfg.Tracker.PutHashes(ctx, key, layer.Size, hashes) })
	if err != nil {
		m.log.Debug("the tracker does not store the piece hashes of a layer", "digest", layer.Digest, "error", err)
	}
	return hashes, nil
}

// CallTracker makes a short request to the tracker, which may take three seconds. It returns an error without calling
// request if the node has no tracker, or if the tracker is lost.
func (m *Manager) CallTracker(ctx context.Context, request func(context.Context) error) error {
	if m.cfg.Tracker == nil {
		return errors.New("the node has no tracker")
	}
	return m.contact.call(ctx, request)
}

// Wait returns when all transfers have ended. A transfer ends when it fails, or when its last user closes it.
func (m *Manager) Wait() { m.running.Wait() }

// TrackerAnswered notes that the tracker has answered another call of the node. Transfers that are running without the
// tracker use it again.
func (m *Manager) TrackerAnswered() { m.contact.answered() }

// Changed returns a channel that is closed when a layer fails or is found damaged.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *Manager) notifyChanged() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.changed)
	m.changed = make(chan struct{})
}

// SwarmKeys returns the keys of the swarms in which the node takes part.
func (m *Manager) SwarmKeys() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var keys []string
	for _, t := range m.transfers {
		keys = append(keys, t.swarmKeys()...)
	}
	return keys
}

// swarmsChanged tells the Finder that SwarmKeys returns other keys now.
func (m *Manager) swarmsChanged() {
	if m.cfg.Finder != nil {
		m.cfg.Finder.SwarmsChanged()
	}
}

// Unchecked returns the number of layers whose pieces are all verified, and whose headers or sha256 are being checked.
// A layer whose sha256 nobody has requested does not count.
func (m *Manager) Unchecked() (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.open {
		if t.isCheckPending() {
			n++
		}
	}
	return n
}

// Stats counts the bytes of all transfers since the start of the node.
func (m *Manager) Stats() swarm.Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	sum := m.past
	for t := range m.open {
		sum = add(sum, t.stats())
	}
	return sum
}

// add returns a + b.
func add(a, b swarm.Stats) swarm.Stats {
	return swarm.Stats{
		FromRegistry: a.FromRegistry + b.FromRegistry, FromPeers: a.FromPeers + b.FromPeers, Imported: a.Imported + b.Imported,
		ByRanges: a.ByRanges + b.ByRanges, Sent: a.Sent + b.Sent, Wasted: a.Wasted + b.Wasted,
		Spare: a.Spare + b.Spare,
	}
}

// subtract returns a - b.
func subtract(a, b swarm.Stats) swarm.Stats {
	return swarm.Stats{
		FromRegistry: a.FromRegistry - b.FromRegistry, FromPeers: a.FromPeers - b.FromPeers, Imported: a.Imported - b.Imported,
		ByRanges: a.ByRanges - b.ByRanges, Sent: a.Sent - b.Sent, Wasted: a.Wasted - b.Wasted,
		Spare: a.Spare - b.Spare,
	}
}
