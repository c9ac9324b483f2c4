// Package imagevolume decides when the node's containerd gets a model that Pods mount as an image volume, and
// when it may remove it. Package peer runs it, and package snapshots makes the calls.
//
// containerd gets only layers whose sha256 is verified, and whose files are unchanged.
package imagevolume

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/transfer"
)

const (
	// updateInterval is how often the node looks for models that containerd should get or give up. It asks
	// containerd only if there are any.
	updateInterval = time.Second
	// snapshotCheckInterval is how often the node asks whether containerd still has the snapshots of a model.
	snapshotCheckInterval = time.Minute
)

// noSocket is the reason for a second copy on a node whose peer cannot call containerd.
const noSocket = "the kubelet pulls the image itself, because the peer has no --containerd-socket " +
	"(Helm value peer.containerd.enabled): use volume: CSI for one copy"

// Model is a model that the node should have.
type Model struct {
	Name string // "" if it is not a model of the cluster
	// Dir returns the folder of its files, or "" if they are not available. That can change while containerd works.
	Dir    func() string
	Volume *Volume
	Claim  *room.Claim
	Alarm  repair.Alarm
	Log    *slog.Logger
}

// Config holds the dependencies of Run.
type Config struct {
	// Socket is that of containerd. "" means that the kubelet pulls the images itself.
	Socket  string
	Store   *store.Store
	Room    *room.Manager
	Checker *repair.Checker
	// Models returns the models that the node should have now.
	Models func() []Model
	// Changed is called when containerd has got or lost a model.
	Changed func()
	// Retry has the pauses after containerd has failed to take a model.
	Retry retry.Policy
	Log   *slog.Logger
}

// keeper gives models to the node's containerd, one at a time, and takes them back when they leave the disk.
type keeper struct {
	cfg    Config
	client *snapshots.Client      // nil without Config.Socket
	held   map[digest.Digest]bool // the models whose snapshots containerd may keep for Shoal
	listed bool                   // held includes those of earlier runs
	next   time.Time              // when to try again after listing or releasing has failed
}

// Run works until ctx ends.
func Run(ctx context.Context, cfg Config) (err error) {
	k := &keeper{cfg: cfg, held: map[digest.Digest]bool{}}
	if cfg.Socket != "" {
		if k.client, err = snapshots.New(cfg.Socket); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, k.client.Close()) }()
	}
	for {
		if k.client != nil && !time.Now().Before(k.next) {
			if err := k.releaseUnwanted(ctx); err != nil { // normal on a node with another runtime
				cfg.Log.Debug("cannot release containerd's snapshots", "error", err)
				k.next = time.Now().Add(snapshotCheckInterval)
			}
		}
		for _, m := range cfg.Models() {
			k.update(ctx, m)
		}
		if !retry.SleepAbout(ctx, updateInterval) {
			return ctx.Err()
		}
	}
}

// releaseUnwanted releases the snapshots of models that have left the disk, or that have another kind of volume now.
func (k *keeper) releaseUnwanted(ctx context.Context) error {
	if !k.listed {
		held, err := k.client.Held(ctx)
		if err != nil {
			return err
		}
		for _, manifest := range held {
			k.held[manifest] = true
		}
		k.listed = true
	}
	if len(k.held) == 0 {
		return nil
	}
	wanted := k.wantedModels()
	for manifest := range k.held {
		if wanted[manifest] {
			continue
		}
		if err := k.client.Release(ctx, manifest); err != nil {
			return err
		}
		k.cfg.Log.Info("containerd may remove the snapshots of a model", "digest", manifest)
		delete(k.held, manifest)
	}
	return nil
}

// wantedModels returns the models whose snapshots containerd may keep: those on the disk, unless the cluster wants them
// only for other kinds of volumes. An unused model keeps its snapshots, because Pods still prefer this node.
func (k *keeper) wantedModels() map[digest.Digest]bool {
	asImage := map[digest.Digest]bool{}
	for _, m := range k.cfg.Models() {
		if img := m.Claim.Image(); img != nil && m.Name != "" {
			asImage[img.Manifest()] = asImage[img.Manifest()] || m.Volume.State().Wanted
		}
	}
	wanted := map[digest.Digest]bool{}
	for _, m := range k.cfg.Store.Models() {
		isImage, isListed := asImage[m.Digest]
		wanted[m.Digest] = isImage || !isListed
	}
	return wanted
}

// update gives a model to containerd, if that is wanted and due.
func (k *keeper) update(ctx context.Context, m Model) {
	state, tree, img := m.Volume.State(), m.Dir(), m.Claim.Image()
	if !state.Wanted || tree == "" || image.ManifestOf(tree) != img.Manifest() {
		return
	}
	withdrawals := k.cfg.Checker.Withdrawals(img.Manifest())
	repaired := state.Tree == tree && state.withdrawals != withdrawals
	isCurrent := state.Tree == tree && !repaired && k.held[img.Manifest()]
	if (isCurrent || state.Err != nil) && time.Now().Before(state.next) {
		return
	}
	next := State{Wanted: true, Tree: tree, withdrawals: withdrawals, next: time.Now().Add(snapshotCheckInterval)}
	switch {
	case k.client == nil:
		next.SecondCopy, k.held[img.Manifest()] = noSocket, true
	case isCurrent && !state.IsOutdated(tree) && !k.client.IsLost(ctx, state.Prepared):
		next.Prepared = state.Prepared
	default:
		if unchanged, err := k.cfg.Checker.CheckForMount(ctx, m.Dir(), m.Alarm); !unchanged && err == nil {
			return // containerd must not get damaged files
		}
		err := state.Relink(tree)
		if repaired && state.SecondCopy != "" { // containerd may have unpacked damaged layers
			err = errors.Join(err, k.client.Release(ctx, img.Manifest()))
		}
		if err == nil {
			next.Prepared, err = k.prepare(ctx, m, img, tree)
		}
		if errors.Is(err, errUnverified) || ctx.Err() != nil {
			return
		}
		if err != nil {
			m.Log.Error("cannot give the model to containerd", "error", err)
			next = State{Wanted: true, Err: err, failures: state.failures + 1, next: time.Now().Add(k.cfg.Retry.Pause(state.failures))}
			next.Prepared = state.Prepared // the next try has to repair its links
		} else {
			m.Log.Info("containerd has the model", "secondCopy", next.SecondCopy)
		}
	}
	m.Volume.Set(next)
	if next.Tree != state.Tree {
		k.cfg.Changed()
	}
}

// errUnverified means that the sha256 of a layer is still being computed.
var errUnverified = errors.New("a layer is not verified yet")

// prepare lets containerd make snapshots of an image. A model is available when its pieces are right, but the
// image itself says what they should be. Only the sha256 and the headers prove that the files are those of
// the layer's digest.
func (k *keeper) prepare(ctx context.Context, m Model, img *image.Image, tree string) (snapshots.Prepared, error) {
	s := k.cfg.Store
	for _, spec := range img.Specs() {
		if err := checkVerified(ctx, s, spec.Key()); err != nil {
			return snapshots.Prepared{}, err
		}
	}
	described := snapshots.Image{Manifest: img.Manifest(), Dir: tree}
	if img.Model != nil {
		for _, l := range img.Model.Layers {
			desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size}
			described.Layers = append(described.Layers, snapshots.Layer{Descriptor: desc, Files: l.Files, Open: blobOpener(s, store.LayerKey(l))})
		}
	} else {
		for _, l := range img.Ordinary.Layers {
			desc := ocispec.Descriptor{MediaType: l.MediaType, Digest: l.Digest, Size: l.Size}
			described.Layers = append(described.Layers, snapshots.Layer{Descriptor: desc, Open: blobOpener(s, transfer.RawBlob(l.Digest, l.Size).Key())})
		}
	}
	k.held[img.Manifest()] = true // also if only a part succeeds
	return k.cfg.Room.PrepareWithinLimits(ctx, m.Claim, k.client, described, img.Size())
}

// checkVerified returns nil if the sha256 of a blob is right, and the headers of a layer match its file table.
// It waits for the disk, because containerd trusts its snapshots after a power failure.
func checkVerified(ctx context.Context, s *store.Store, key store.Key) (err error) {
	blob, err := s.OpenBlob(ctx, key)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, blob.Close()) }()
	if !blob.Verified() {
		return errUnverified
	}
	return cmp.Or(blob.VerifyDigest(ctx), blob.Sync()) // VerifyDigest now only checks the headers
}

func blobOpener(s *store.Store, key store.Key) func(context.Context) (io.ReadCloser, error) {
	return func(ctx context.Context) (io.ReadCloser, error) {
		blob, err := s.OpenBlob(ctx, key)
		if err != nil {
			return nil, err
		}
		return struct {
			io.Reader
			io.Closer
		}{io.NewSectionReader(blob, 0, blob.Size()), blob}, nil
	}
}

// ReleaseAll lets the containerd at socket remove all snapshots that a peer has made. The peer must have ended. It
// does nothing if there is no such socket.
func ReleaseAll(ctx context.Context, socket string) error {
	if _, err := os.Stat(socket); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	client, err := snapshots.New(socket)
	if err != nil {
		return err
	}
	held, err := client.Held(ctx)
	for _, manifest := range held {
		err = errors.Join(err, client.Release(ctx, manifest))
	}
	return errors.Join(err, client.Close())
}
