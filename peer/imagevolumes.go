package peer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/snapshots"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// imageVolumeInterval is how often the node looks for models that containerd should get or give up. It asks
	// containerd only if there are any.
	imageVolumeInterval = time.Second
	// snapshotCheckInterval is how often the node asks whether containerd still has the snapshots of a model.
	snapshotCheckInterval = time.Minute
)

// noSocket is the reason for a second copy on a node whose peer cannot call containerd.
const noSocket = "the kubelet pulls the image itself, because the peer has no --containerd-socket " +
	"(Helm value peer.containerd.enabled): use volume: CSI for one copy"

// imageVolume is how far containerd is with a model that Pods mount as an image volume.
type imageVolume struct {
	wanted bool
	// tree is the folder of the model that containerd has, "" if it has none. withdrawals is Checker.Withdrawals at that time.
	tree        string
	withdrawals int
	snapshots.Prepared
	err      error
	failures int
	next     time.Time // of the next call to containerd
}

// isUnreadable reports whether Pods read, or will read, files that the node cannot keep in memory.
func (v imageVolume) isUnreadable(tree string) bool {
	return v.wanted && (v.tree != tree || v.SecondCopy != "" && len(v.Folders) == 0)
}

// report corrects the progress of a model whose files are available in tree. It is ready when containerd has it.
// report returns the error if containerd's disk has no room.
func (v imageVolume) report(m *wire.ModelProgress, tree string) (noRoom error) {
	switch {
	case !v.wanted || m.State != StateReady:
	case v.tree == tree:
		m.SecondCopy = v.SecondCopy
	case v.err != nil:
		m.State, m.Error, m.NodeFault = StateFailed, v.err.Error(), true
		if errors.Is(v.err, store.ErrNoSpace) {
			return v.err
		}
	default:
		m.State = StateFetching
	}
	return nil
}

func (t *task) imageVolumeState() imageVolume {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.imageVolume
}

// wantImageVolume says whether Pods mount the model as an image volume.
func (t *task) wantImageVolume(wanted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.imageVolume.wanted != wanted {
		t.imageVolume = imageVolume{wanted: wanted}
		t.claim.ForgetCopy()
	}
}

// imageVolumes gives models to the node's containerd, one at a time, and takes them back when they leave the disk.
type imageVolumes struct {
	peer   *Peer
	client *snapshots.Client      // nil without Config.ContainerdSocket
	held   map[digest.Digest]bool // the models whose snapshots containerd may keep for Shoal
	listed bool                   // held includes those of earlier runs
	next   time.Time              // when to try again after listing or releasing has failed
}

// followImageVolumes works until ctx ends.
func (p *Peer) followImageVolumes(ctx context.Context) (err error) {
	v := &imageVolumes{peer: p, held: map[digest.Digest]bool{}}
	if p.cfg.ContainerdSocket != "" {
		if v.client, err = snapshots.New(p.cfg.ContainerdSocket); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, v.client.Close()) }()
	}
	for {
		if v.client != nil && !time.Now().Before(v.next) {
			if err := v.releaseUnwanted(ctx); err != nil { // normal on a node with another runtime
				p.log.Debug("cannot release containerd's snapshots", "error", err)
				v.next = time.Now().Add(snapshotCheckInterval)
			}
		}
		for _, t := range p.allTasks() {
			v.update(ctx, t)
		}
		if !retry.SleepAbout(ctx, imageVolumeInterval) {
			return ctx.Err()
		}
	}
}

// releaseUnwanted releases the snapshots of models that have left the disk, or that have another kind of volume now.
func (v *imageVolumes) releaseUnwanted(ctx context.Context) error {
	if !v.listed {
		held, err := v.client.Held(ctx)
		if err != nil {
			return err
		}
		for _, manifest := range held {
			v.held[manifest] = true
		}
		v.listed = true
	}
	if len(v.held) == 0 {
		return nil
	}
	wanted := v.wantedModels()
	for manifest := range v.held {
		if wanted[manifest] {
			continue
		}
		if err := v.client.Release(ctx, manifest); err != nil {
			return err
		}
		v.peer.log.Info("containerd may remove the snapshots of a model", "digest", manifest)
		delete(v.held, manifest)
	}
	return nil
}

// wantedModels returns the models whose snapshots containerd may keep: those on the disk, unless the cluster wants them
// only for other kinds of volumes. An unused model keeps its snapshots, because Pods still prefer this node.
func (v *imageVolumes) wantedModels() map[digest.Digest]bool {
	asImage := map[digest.Digest]bool{}
	for _, t := range v.peer.allTasks() {
		if img := t.currentImage(); img != nil && t.model.Name != "" {
			asImage[img.Manifest()] = asImage[img.Manifest()] || t.imageVolumeState().wanted
		}
	}
	wanted := map[digest.Digest]bool{}
	for _, m := range v.peer.cfg.Store.Models() {
		isImage, hasTask := asImage[m.Digest]
		wanted[m.Digest] = isImage || !hasTask
	}
	return wanted
}

// update gives the model of a task to containerd, if that is wanted and due.
func (v *imageVolumes) update(ctx context.Context, t *task) {
	state, tree, img := t.imageVolumeState(), t.availableAt(), t.currentImage()
	if !state.wanted || tree == "" || image.ManifestOf(tree) != img.Manifest() {
		return
	}
	withdrawals := v.peer.checker.Withdrawals(img.Manifest())
	repaired := state.tree == tree && state.withdrawals != withdrawals
	isCurrent := state.tree == tree && !repaired && v.held[img.Manifest()]
	if (isCurrent || state.err != nil) && time.Now().Before(state.next) {
		return
	}
	next := imageVolume{wanted: true, tree: tree, withdrawals: withdrawals, next: time.Now().Add(snapshotCheckInterval)}
	switch {
	case v.client == nil:
		next.SecondCopy, v.held[img.Manifest()] = noSocket, true
	case isCurrent && !state.IsOutdated(tree) && !v.client.IsLost(ctx, state.Prepared):
		next.Prepared = state.Prepared
	default:
		if unchanged, err := t.peer.checker.CheckForMount(ctx, t.availableAt(), t.checkNow); !unchanged && err == nil {
			return // containerd must not get damaged files
		}
		err := state.Relink(tree)
		if repaired && state.SecondCopy != "" { // containerd may have unpacked damaged layers
			err = errors.Join(err, v.client.Release(ctx, img.Manifest()))
		}
		if err == nil {
			next.Prepared, err = v.prepare(ctx, t, img, tree)
		}
		if errors.Is(err, errUnverified) || ctx.Err() != nil {
			return
		}
		if err != nil {
			t.log.Error("cannot give the model to containerd", "error", err)
			next = imageVolume{wanted: true, err: err, failures: state.failures + 1, next: time.Now().Add(retryPolicy.Pause(state.failures))}
			next.Prepared = state.Prepared // the next try has to repair its links
		} else {
			t.log.Info("containerd has the model", "secondCopy", next.SecondCopy)
		}
	}
	t.mu.Lock()
	if t.imageVolume.wanted {
		t.imageVolume = next
	}
	t.mu.Unlock()
	if next.tree != state.tree {
		v.peer.notifyTaskChanged()
	}
}

// errUnverified means that the sha256 of a layer is still being computed.
var errUnverified = errors.New("a layer is not verified yet")

// prepare lets containerd make snapshots of an image. A model is available when its pieces are right, but the image itself
// says what they should be. Only the sha256 and the headers prove that the files are those of the layer's digest.
func (v *imageVolumes) prepare(ctx context.Context, t *task, img *image.Image, tree string) (snapshots.Prepared, error) {
	s := v.peer.cfg.Store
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
	v.held[img.Manifest()] = true // also if only a part succeeds
	return v.peer.room.PrepareWithinLimits(ctx, t.claim, v.client, described, img.Size())
}

// checkVerified returns nil if the sha256 of a blob is right, and the headers of a layer match its file table.
func checkVerified(ctx context.Context, s *store.Store, key store.Key) (err error) {
	blob, err := s.OpenBlob(ctx, key)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, blob.Close()) }()
	if !blob.Verified() {
		return errUnverified
	}
	return blob.VerifyDigest(ctx) // now it only checks the headers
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

// ReleaseSnapshots lets the containerd at socket remove all snapshots that a peer has made. The peer must have ended. It
// does nothing if there is no such socket.
func ReleaseSnapshots(ctx context.Context, socket string) error {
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
