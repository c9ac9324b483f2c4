package peer

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/peer/internal/containerd/engineimages"
	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/containerd/pullthrough"
	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/permission"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// DefaultMaxRefetchWait is the default of Config.MaxRefetchWait. It outlasts the pauses of a daily job.
const DefaultMaxRefetchWait = room.DefaultMaxRefetchWait

// Config holds the node's identity, dependencies and settings.
type Config struct {
	// Name is the node's name, as in its certificate. Zone and Rack say where the node is.
	Name, Zone, Rack string
	// Version is the release of this program, for the node's reports.
	Version string
	// DefaultZone returns the zone if Zone is "". Its answer may change. It may be nil.
	DefaultZone func() string
	Store       *store.Store
	Swarm       *swarm.Client
	// NodeTLS is the client side of mutual TLS with the Swarm of other nodes, for probes. nil means plain text.
	NodeTLS *tls.Config
	// Tracker may be nil if there are Models.
	Tracker *client.Client
	// Finder finds other peers while no tracker answers. nil disables this fallback.
	Finder transfer.PeerFinder
	// Neighbours hand on the models of the cluster while no mirror answers.
	Neighbours Neighbours
	// Models are models that the node should have, in addition to those from the tracker.
	Models []wire.DesiredModel
	// Registries are the mirrors and registries from which the node reads images.
	Registries transfer.Registries
	// Signatures says who must have signed the models of which namespaces. nil means that nothing is checked.
	Signatures *signature.Policy
	// Adopt are folders with models, or OCI image layouts, that were on the node's disk before Shoal. The node takes
	// over files that a model has in common with them, instead of fetching them.
	Adopt []string
	// Dir is the folder for the state that survives a restart: the desired set, the images of tags, and mounted
	// volumes. "" means that nothing is saved.
	Dir string
	// Memory says how models are kept in memory. Its Trees are set by New. AllInMemory keeps every model in memory,
	// regardless of its tier.
	Memory      memory.KeeperConfig
	AllInMemory bool
	// Wait is called before n bytes are read from a registry. It may delay the read. nil means no delay. The Swarm has
	// the same function for its own reads.
	Wait func(ctx context.Context, n int) error
	// Hurry is called when a Pod or containerd begins to wait for a transfer. Awaited returns true during that wait.
	// Hurry may be nil.
	Hurry func()
	// KeepPulled is how long the node keeps a blob that containerd has pulled, and a layer that no model needs any
	// more. 0 means pullthrough.DefaultKeepFor. If a model needs the space, they are removed earlier.
	KeepPulled time.Duration
	// ContentStore is the folder of containerd's content store. See pullthrough.Config.
	ContentStore string
	// ContainerdSocket is the socket of the node's containerd, which gets the models that Pods mount as image volumes. ""
	// means none.
	ContainerdSocket string
	// PullsThrough reports whether containerd asks this node for the images of a registry. nil means never.
	PullsThrough func(host string) bool
	// KeepFree returns how many bytes stay free in the file system of a folder of containerd, if that is not the file
	// system of the Store. nil means none.
	KeepFree func(folder string) (int64, error)
	// MaxRefetchWait limits how long room has to last before the node fetches a model that it has removed twice for lack
	// of room. 0 means DefaultMaxRefetchWait.
	MaxRefetchWait time.Duration
	// Layers is how many layers of a model are fetched at once. 0 means 3 to 16, depending on the rate.
	Layers int
	// MaxSelected limits the models of a volume with a selector. Each has a task, swarms and open
	// files. 0 means DefaultMaxSelected.
	MaxSelected int
	// ResolveEvery is how often the node looks up the tags of its models again. 0 means every 10 minutes.
	ResolveEvery time.Duration
	// CheckEvery is how often the names, sizes and modification times of all models' files are checked. 0 means every 20
	// seconds. They are also checked before each mount.
	CheckEvery time.Duration
	// VerifyEvery is how often everything on the disk is hashed again. 0 means never.
	VerifyEvery time.Duration
	// UsedOnlyByMounts means that only Pods use the models, and only through the CSI driver of this node. The node
	// therefore knows which models are unused. It removes unused models that the cluster has deleted, and unused
	// preloaded models if the disk is too full.
	UsedOnlyByMounts bool
	// Throttled returns why transfers are slowed down, in a few words, or "" if they are not. nil means that they never
	// are.
	Throttled func() string
	// Problems returns problems of the node for its reports. nil means that there are none.
	Problems func() []wire.Problem
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
	// Slack is for tests.
	Slack patience.Slack
}

func (c Config) withDefaults() Config {
	c.Layers = max(c.Layers, 0)
	if c.ResolveEvery <= 0 {
		c.ResolveEvery = resolveEvery
	}
	if c.MaxSelected <= 0 {
		c.MaxSelected = DefaultMaxSelected
	}
	if c.CheckEvery <= 0 {
		c.CheckEvery = repair.DefaultInterval
	}
	if c.KeepPulled <= 0 {
		c.KeepPulled = pullthrough.DefaultKeepFor
	}
	if c.MaxRefetchWait <= 0 {
		c.MaxRefetchWait = DefaultMaxRefetchWait
	}
	if c.PullsThrough == nil {
		c.PullsThrough = func(string) bool { return false }
	}
	if c.KeepFree == nil {
		c.KeepFree = func(string) (int64, error) { return 0, nil }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Hurry == nil {
		c.Hurry = func() {}
	}
	return c
}

// Peer holds the models of one node. It implements csi.Node.
type Peer struct {
	cfg       Config
	log       *slog.Logger
	saved     state.Folder
	verdicts  *state.Verdicts
	uses      *state.Uses
	verifier  *permission.Verifier
	offers    *vouch.Offers
	transfers *transfer.Manager
	images    *pullthrough.Server
	keeper    *memory.Keeper
	metrics   *nodereport.Collector
	refusals  nodereport.Refusals
	checkup   nodereport.Checkup
	runID     string // see wire.Sender
	room      *room.Manager
	checker   *repair.Checker
	now       func() time.Time // the clock of reports, priorities and removals
	speeds    nodespeed.Meter

	unfinished   *layers.UnfinishedFetcher
	engineImages *engineimages.Keeper
	containerd   *snapshots.Client // for engineImages; nil without a socket

	// Wake-ups. Those with a buffer of one are sent without blocking.
	reportNow      chan struct{}                 // a report is due
	volumesChanged chan struct{}                 // a volume was added or removed
	taskChanged    atomic.Pointer[chan struct{}] // closed and replaced when the state of a task changes

	// The package comment has the order of all locks.
	pinning sync.Mutex // held while pins in the store change, and while a model is withdrawn
	mu      sync.Mutex

	// mu guards these.
	desired  []wire.DesiredModel       // the tracker's last answer
	volumes  map[string]*volume        // by csi.Volume.Target
	loans    map[string]loan           // by reference
	drafts   map[namedDraft]draftState // those in the store
	tasks    map[string]*task          // by demand.key
	ending   map[*task]bool            // tasks that are not wanted any more, and still run
	resuming bool                      // the tasks of the last run are being started
	turns    turns                     // see isHeld
}

// New returns a Peer that does nothing until Run is called. It returns an error if the configuration is incomplete.
func New(cfg Config) (*Peer, error) {
	switch {
	case cfg.Name == "":
		return nil, errors.New("peer: the node has no name")
	case cfg.Store == nil || cfg.Swarm == nil:
		return nil, errors.New("peer: store and swarm are needed")
	case cfg.Signatures != nil && cfg.Dir == "":
		return nil, errors.New("peer: a signature policy needs a folder for the node's state")
	case cfg.Tracker == nil && len(cfg.Models) == 0:
		return nil, errors.New("peer: without a tracker, the node does not know which models it should have: give it models")
	}
	cfg = cfg.withDefaults()
	saved := state.Folder{Dir: cfg.Dir, Write: cfg.Store.WriteFile, ChecksSignatures: cfg.Signatures != nil}
	if err := saved.Claim(); err != nil && !nodereport.IsNodeFault(err) { // a peer must start on a full disk
		return nil, fmt.Errorf("peer: %w", err)
	}
	if err := cfg.Store.Rescope(transfer.RawScope); err != nil {
		cfg.Logger.Warn("images that an earlier version has fetched are fetched again", "error", err)
	}
	p := &Peer{
		cfg: cfg, log: cfg.Logger, saved: saved, now: time.Now, runID: rand.Text(),
		reportNow: make(chan struct{}, 1), volumesChanged: make(chan struct{}, 1),
		volumes: map[string]*volume{}, tasks: map[string]*task{}, ending: map[*task]bool{},
		loans: map[string]loan{}, drafts: map[namedDraft]draftState{},
	}
	p.checkup.Prober = &reach.Prober{Listen: cfg.Swarm.Addr(), TLS: cfg.NodeTLS, Slack: cfg.Slack.Nodes}
	p.checkup.Listen, p.checkup.Log = cfg.Swarm.Addr(), p.log
	p.saved.Wanted = p.wantedReferences
	p.taskChanged.Store(new(make(chan struct{})))
	p.loadVolumes()
	p.loadVerdicts()
	p.loadUses()
	if err := p.connectParts(); err != nil {
		return nil, err
	}
	cfg.Swarm.OfferDrafts(p.openDraftFile)
	return p, nil
}

// connectParts builds the parts that all tasks share.
func (p *Peer) connectParts() (err error) {
	cfg := &p.cfg
	p.offers = &vouch.Offers{
		Neighbours: vouch.Neighbours(cfg.Neighbours), Store: cfg.Store, Saved: p.saved, Verdicts: p.verdicts,
		Lend: p.lend, Log: p.log,
	}
	p.verifier = permission.NewVerifier(cfg.Store, p.saved, p.log)
	registries := &p.cfg.Registries
	registries.Connect()
	p.transfers = transfer.New(transfer.Config{
		Name: cfg.Name, Zone: cfg.Zone, Rack: cfg.Rack, Store: cfg.Store, Swarm: cfg.Swarm, Registries: registries,
		Tracker: cfg.Tracker, Finder: cfg.Finder, Adopt: cfg.Adopt, Wait: cfg.Wait, Logger: cfg.Logger,
		DefaultZone: cfg.DefaultZone, Slack: cfg.Slack,
	})
	if p.images, err = pullthrough.New(pullthrough.Config{
		Store: cfg.Store, Registries: registries, Transfers: p.transfers, KeepFor: cfg.KeepPulled, ContentStore: cfg.ContentStore,
		Hurry: cfg.Hurry, Registerer: cfg.Registerer, Logger: cfg.Logger,
	}); err != nil {
		return err
	}
	p.unfinished = &layers.UnfinishedFetcher{
		Registries: registries, Transfers: p.transfers, LayersAtOnce: p.layersAtOnce, Held: p.holdsPriority, Log: p.log,
	}
	p.room = room.NewManager(room.Config{
		Store: cfg.Store, Saved: p.saved, Pulled: p.images, Pinning: &p.pinning, Demands: p.roomDemands,
		KeepPulled: cfg.KeepPulled, MaxRefetchWait: cfg.MaxRefetchWait, ContainerdSocket: cfg.ContainerdSocket,
		KeepFree: cfg.KeepFree, Now: func() time.Time { return p.now() }, Log: p.log,
		GiveUpImages: func(atLeast int64) { p.engineImages.GiveUp(atLeast) }, GiveUpUnfinished: p.unfinished.GiveUp,
	})
	if err := p.connectEngineImages(); err != nil {
		return err
	}
	p.checker = repair.NewChecker(repair.Config{
		Store: cfg.Store, Transfers: p.transfers, Saved: p.saved, Pinning: &p.pinning,
		Users: p.fileUsers, DamagesChanged: p.reportSoon, Log: p.log,
	})
	inMemory := cfg.Memory
	inMemory.Trees, inMemory.Registerer, inMemory.Logger = p.availableTrees, cfg.Registerer, cfg.Logger
	if p.keeper, err = memory.NewKeeper(inMemory); err != nil {
		return err
	}
	p.metrics = nodereport.NewCollector(p.transfers, p.sample)
	if cfg.Registerer == nil {
		return nil
	}
	return p.metrics.Register(cfg.Registerer)
}

// Run works until ctx ends. It returns when everything that it started has ended.
func (p *Peer) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return p.keeper.Run(ctx) })
	if err := p.resumeTasks(ctx, group); err != nil {
		p.log.Error("models that are not wanted any more stay on the disk", "error", err)
	}
	group.Go(func() error { return p.followVolumes(ctx, group) })
	group.Go(func() error { return p.room.Run(ctx, p.retryWithRoom) })
	group.Go(func() error { return p.checker.Run(ctx, p.cfg.CheckEvery) })
	group.Go(func() error {
		return imagevolume.Run(ctx, imagevolume.Config{
			Socket: p.cfg.ContainerdSocket, Store: p.cfg.Store, Room: p.room, Checker: p.checker,
			Models: p.imageVolumeModels, Changed: p.notifyTaskChanged, Retry: retryPolicy, Log: p.log,
		})
	})
	group.Go(func() error { return p.keepCheckingSetup(ctx) })
	if p.cfg.Tracker != nil {
		group.Go(func() error { return p.followDesired(ctx, group) })
		group.Go(func() error { return p.sendReports(ctx) })
		group.Go(func() error { return p.followDrafts(ctx) })
		if p.cfg.UsedOnlyByMounts {
			group.Go(func() error { return p.unusedModels().Run(ctx) })
		}
	}
	if p.cfg.VerifyEvery > 0 {
		group.Go(func() error { return p.checker.Scrub(ctx, p.cfg.VerifyEvery) })
	}
	err := group.Wait()
	p.unfinished.GiveUp()
	p.closeEngineImages()
	p.images.Close()
	p.transfers.Wait()
	p.cfg.Registries.Disconnect()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (p *Peer) unusedModels() *room.UnusedModels {
	return &room.UnusedModels{
		Store: p.cfg.Store, Tracker: p.cfg.Tracker, Saved: p.saved, Verdicts: p.verdicts, Log: p.log,
	}
}

// Images returns the server for the ordinary images that the node's containerd pulls. Package endpoint calls it.
func (p *Peer) Images() *pullthrough.Server { return p.images }

// SwarmKeys returns the keys by which other peers find this node: those of the swarms in which it takes part, and one
// for each model that it hands on to its neighbours.
func (p *Peer) SwarmKeys() []string {
	keys := p.transfers.SwarmKeys()
	for _, id := range p.offers.IDs() {
		keys = append(keys, p.offers.Neighbours.Key(id))
	}
	return keys
}

// Awaited reports whether a Pod waits for a model, or containerd for an image. A Pod whose model cannot be fetched now
// does not count. Otherwise transfers would not yield to other Pods while the registry of that model is down.
func (p *Peer) Awaited() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if v.manifest != "" {
			continue
		}
		if t := p.taskOf(v); t == nil || !t.isStuck() {
			return true
		}
	}
	return p.images.Pending() > 0
}
