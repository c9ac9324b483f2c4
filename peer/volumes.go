package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// abandonedAfter is how long the node fetches a model after the last call for its volume. The kubelet repeats a
// call after at most two minutes. If a Pod is deleted before it gets its volume, the calls may simply stop, and
// nothing tells the node to stop fetching.
const abandonedAfter = 5 * time.Minute

// volume is a model that a Pod has mounted, or waits for.
type volume struct {
	csi.Volume
	// reference is the volume's image. It follows the cluster until the volume has got its files.
	reference string
	// manifest is the manifest digest of the image whose files the volume shows. It is "" until the files are
	// available. A volume with a selector has the digest of its target, which names its folder.
	manifest digest.Digest
	// restored means that the volume is from an earlier run. The login of an inline volume is not restored: the
	// volume's files stay, but cannot be fetched again. Other volumes without a Model that need no task have it, too.
	restored bool

	selector *selector // of a volume that shows models by their labels
	part               // of one of these models

	requested time.Time         // when the first call began
	waiting   int               // calls that wait for the model
	lastCall  time.Time         // when the last call ended
	notice    nodereport.Notice // see podWaits
}

func (v *volume) mountedAt() string { return cmp.Or(v.partOf, v.Target) }

func (p *Peer) demandOf(v *volume) demand {
	d := p.demandFor(wire.DesiredModel{
		Name: v.Model, Reference: v.reference, Priority: room.AwaitedPriority, SignedFor: namespaceOf(v.Volume),
	})
	if v.Inline() {
		d.login, d.volume = &transfer.Login{Username: v.Username, Password: v.Password}, v.Target
	}
	return d
}

// RequestVolume implements csi.Node.
func (p *Peer) RequestVolume(ctx context.Context, v csi.Volume) (isNew bool, err error) {
	if p.cfg.Signatures != nil && namespaceOf(v) == "" {
		return true, errNoNamespace
	}
	v = p.withSuccessor(ctx, v)
	p.mu.Lock()
	known := p.volumes[v.Target]
	p.mu.Unlock()
	if known == nil {
		known = &volume{Volume: v, reference: v.Image, requested: time.Now()}
		if !v.Inline() {
			known.reference, err = p.lookUpImage(ctx, v)
			if err != nil {
				p.metrics.Refusals.Inc()
				return true, err
			}
			if checkVersion(v, known.reference) != nil {
				known.reference = cmp.Or(p.lookUpEarlierImage(ctx, v), known.reference)
			}
		}
		isNew = true
	} else if !v.Inline() {
		p.followModel(ctx, known, v)
	}
	if err := checkVersion(v, known.reference); err != nil {
		p.metrics.Refusals.Inc()
		return isNew, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if v.Inline() { // its Secret may have changed
		known.Volume, known.restored = v, false
	}
	known.lastCall = time.Now()
	p.volumes[v.Target] = known
	if known.manifest == "" {
		p.cfg.Hurry()
	}
	if t := p.taskOf(known); t != nil {
		t.retry()
	}
	p.notifyVolumesChanged()
	return isNew, nil
}

// followModel gives a waiting volume the image that its model has now. After a refresh, the mirror may
// refuse the rest of the earlier one. v is the kubelet's latest request.
func (p *Peer) followModel(ctx context.Context, known *volume, v csi.Volume) {
	p.mu.Lock()
	hasFiles, asked := known.manifest != "", v
	if v.Image == known.Image { // without a tracker, an unchanged PersistentVolume must not undo its last answer
		asked.Image = known.reference
	}
	p.mu.Unlock()
	if hasFiles {
		return
	}
	reference, err := p.lookUpImage(ctx, asked)
	if mayMount := err == nil && checkVersion(v, reference) == nil; !mayMount {
		return // the cluster is between two versions, and the download may still succeed
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if reference != known.reference {
		known.notice = nodereport.Notice{}
	}
	known.Volume, known.reference = v, reference
}

// checkVersion prevents that a cache shows the files of one version under the commit of another. When a model is
// applied again, its PersistentVolume and the tracker do not change at the same moment.
func checkVersion(v csi.Volume, reference string) error {
	_, ofVolume, _ := strings.Cut(v.Image, "@")
	_, ofCluster, _ := strings.Cut(reference, "@")
	if v.Commit == "" && v.Revision == "" || ofVolume == ofCluster {
		return nil
	}
	return fmt.Errorf("the model %s is changing to another version: the Pod waits until its volume (%s) and the cluster (%s) agree",
		v.Model, v.Image, reference)
}

// lookUpImage returns the image of a model of the cluster.
func (p *Peer) lookUpImage(ctx context.Context, v csi.Volume) (string, error) {
	if p.cfg.Tracker != nil {
		var m wire.DesiredModel
		var noSet error
		err := p.transfers.CallTracker(ctx, func(ctx context.Context) (err error) {
			m, err = p.cfg.Tracker.Model(ctx, v.Model)
			if errors.Is(err, client.ErrNoDesired) {
				noSet, err = err, nil // the tracker has answered, so it is not lost
			}
			return err
		})
		err = errors.Join(err, noSet)
		switch {
		case err == nil:
			return m.Reference, nil
		case client.IsNoModel(err):
			return "", problem.New("this cluster has no model %s", v.Model).Advise(
				problem.ClusterObjects|problem.Models,
				"see which there are with kubectl get modelreplicas, or apply a ModelDistribution for it")
		}
		p.log.Warn("cannot ask the tracker for the image of a model", "model", v.Model, "error", err)
	}
	if v.Image == "" {
		return "", &problem.Problem{Reason: stuck.MountFailed, Err: fmt.Errorf("the image of the model %s is not known: "+
			"its PersistentVolume has no volumeAttributes.image, and the region's tracker does not answer", v.Model)}
	}
	return v.Image, nil
}

// lookUpEarlierImage returns the image that v names if the cluster keeps it after a refresh, or "".
// The kubelet repeats the attributes of a replaced PersistentVolume for minutes.
func (p *Peer) lookUpEarlierImage(ctx context.Context, v csi.Volume) string {
	reference, _ := p.lookUpImage(ctx, csi.Volume{Model: wire.EarlierName(v.Model, v.Image)}) // checkVersion says more
	return reference
}

// AwaitVolume implements csi.Node.
func (p *Peer) AwaitVolume(ctx context.Context, target string) (string, error) {
	p.mu.Lock()
	v := p.volumes[target]
	if v == nil {
		p.mu.Unlock()
		return "", errors.New("the volume was not requested")
	}
	v.waiting++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		v.waiting--
		v.lastCall = time.Now()
	}()
	for {
		changed := *p.taskChanged.Load()
		p.mu.Lock()
		t, asked, reference := p.taskOf(v), v.Volume, v.reference
		p.mu.Unlock()
		if t != nil {
			dir, err := p.handOut(ctx, v, t)
			if dir != "" || err != nil {
				return dir, err
			}
			if err := t.failure(); err != nil && !registry.Unavailable(err) {
				p.metrics.Refusals.Inc()
				return "", nodereport.ExplainToUser(asked, reference, err)
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// taskOf returns the task that fetches the volume's model, or nil if there is none yet. p.mu is held.
func (p *Peer) taskOf(v *volume) *task {
	d := p.demandOf(v)
	if t := p.tasks[d.key()]; t != nil {
		return t
	}
	d.Name = "" // see demands
	return p.tasks[d.key()]
}

// handOut returns the folder for a volume, or "" if the files of t are not available or have changed.
func (p *Peer) handOut(ctx context.Context, v *volume, t *task) (string, error) {
	if unchanged, err := p.checker.CheckForMount(ctx, p.folderFor(v, t), t.checkNow); !unchanged {
		return "", err
	}
	return p.pinVolume(v, t)
}

// folderFor returns the folder that t has for a volume, or "".
func (p *Peer) folderFor(v *volume, t *task) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if dir := t.availableAt(); dir != "" {
		return dir
	}
	return p.standIn(v, t)
}

// pinVolume pins the files that t has made available for the volume, and returns their folder. It returns "" if there
// are none.
func (p *Peer) pinVolume(v *volume, t *task) (string, error) {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	dir := p.folderFor(v, t)
	if dir == "" {
		return "", nil
	}
	tree := image.ManifestOf(dir)
	if err := p.cfg.Store.Pin(tree, store.Mounted); err != nil {
		return "", err
	}
	before := v.manifest
	p.mu.Lock()
	v.manifest = tree
	p.mu.Unlock()
	if img := t.currentImage(); before == "" && img != nil {
		p.metrics.Mounted.Add(float64(img.Size()))
	}
	if before == "" && v.partOf == "" {
		p.metrics.Waits.Observe(time.Since(v.requested).Seconds())
		p.notifyTaskChanged() // adapters may wait for their base model
	}
	if before != tree && (before != "" || v.partOf == "") { // a selection saves its new parts together
		if err := errors.Join(p.saveVolumes(), p.unpinUnused(before)); err != nil {
			return "", err
		}
	}
	if p.folderFor(v, t) != dir { // the files were withdrawn before they were pinned
		return "", nil
	}
	return dir, nil
}

// unpinUnused removes the pin of a tree if no volume shows it any more. p.pinning is held.
func (p *Peer) unpinUnused(tree digest.Digest) error {
	p.mu.Lock()
	used := tree == ""
	for _, v := range p.volumes {
		used = used || v.manifest == tree
	}
	p.mu.Unlock()
	if used {
		return nil
	}
	return p.cfg.Store.Unpin(tree, store.Mounted)
}

// VolumeProgress implements csi.Node.
func (p *Peer) VolumeProgress(target string) csi.Progress {
	p.mu.Lock()
	var t *task
	if v := p.volumes[target]; v != nil {
		t = p.taskOf(v)
	}
	p.mu.Unlock()
	if t == nil {
		return csi.Progress{}
	}
	return t.progressForPods()
}

func (t *task) progressForPods() csi.Progress {
	now, trouble := t.progress()
	out := csi.Progress{Bytes: now.Bytes, Total: now.Total}
	if trouble != nil {
		out.Trouble = nodereport.WithReason(trouble)
	}
	return out
}

// MakeCache shows the folder that AwaitVolume has returned as the cache of a model hub. Package csi calls it.
func (p *Peer) MakeCache(ctx context.Context, dir, target string, c clientcache.Cache) (string, error) {
	manifest := image.ManifestOf(dir)
	if img := p.imageOfVolume(target, manifest); img != nil {
		c.Checksums = img.Checksums()
	}
	return p.cfg.Store.MakeCache(ctx, manifest, target, c)
}

// imageOfVolume returns the volume's own image if that describes the files of manifest, or nil. The store cannot tell:
// it keeps one description of a layer, which may come from another namespace's image.
func (p *Peer) imageOfVolume(target string, manifest digest.Digest) *image.Image {
	var t *task
	p.mu.Lock()
	if v := p.volumes[target]; v != nil {
		t = p.taskOf(v)
	}
	p.mu.Unlock()
	if t == nil {
		return nil
	}
	img := t.currentImage()
	if img == nil {
		return nil
	}
	if img.Manifest() != manifest && t.draftDigest() != manifest {
		return nil
	}
	return img
}

// ReleaseVolume implements csi.Node.
func (p *Peer) ReleaseVolume(target string) error {
	p.stopSelection(target)
	// The links go first, or evicting the model would free no space.
	if err := errors.Join(p.cfg.Store.RemoveCache(target), p.cfg.Store.Selection(target).Remove()); err != nil {
		p.log.Warn("the links of a volume stay until the peer restarts", "path", target, "error", err) // a Pod must end on a broken disk, too
	}
	return p.forgetVolumes(target)
}

// forgetVolumes removes volumes with their parts and pins.
func (p *Peer) forgetVolumes(targets ...string) error {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	trees := map[digest.Digest]bool{}
	p.mu.Lock()
	for target, v := range p.volumes {
		if slices.Contains(targets, target) || slices.Contains(targets, v.mountedAt()) {
			trees[v.manifest] = true
			delete(p.volumes, target)
			p.notifyVolumesChanged()
		}
	}
	p.mu.Unlock()
	delete(trees, "")
	if len(trees) == 0 {
		return nil
	}
	p.reportSoon()
	err := p.saveVolumes()
	for tree := range trees {
		err = errors.Join(err, p.unpinUnused(tree))
	}
	return err
}

// RestoreVolumes implements csi.Node.
func (p *Peer) RestoreVolumes(mounted map[string]string) error {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	p.mu.Lock()
	for target, v := range p.volumes {
		if mounted[v.mountedAt()] == "" {
			delete(p.volumes, target)
		} else if v.partOf == "" {
			v.manifest = image.ManifestOf(mounted[target])
		}
	}
	trees := map[digest.Digest]bool{}
	for target, dir := range mounted {
		if p.volumes[target] == nil {
			p.volumes[target] = &volume{Volume: csi.Volume{Target: target}, manifest: image.ManifestOf(dir), restored: true}
		}
	}
	for _, v := range p.volumes {
		trees[v.manifest] = true
	}
	p.notifyVolumesChanged()
	p.mu.Unlock()
	targets := slices.Collect(maps.Keys(mounted))
	errs := []error{p.cfg.Store.RemoveOtherCaches(targets), p.cfg.Store.RemoveOtherSelections(targets), p.saveVolumes()}
	for tree := range trees {
		errs = append(errs, p.cfg.Store.Pin(tree, store.Mounted))
	}
	for _, tree := range p.cfg.Store.Pins()[store.Mounted] {
		errs = append(errs, p.unpinUnused(tree))
	}
	err := errors.Join(errs...)
	if nodereport.IsNodeFault(err) { // The pins still apply in memory. A peer must start on a full disk, so that it can free space.
		p.log.Warn("cannot save for a restart which models Pods have mounted", "error", err)
		return nil
	}
	return err
}

// saveVolumes saves the mounted volumes, for use after a restart. It does not save logins.
func (p *Peer) saveVolumes() error {
	p.updateUses() // a Pod may come and go between two reports
	p.mu.Lock()
	saved := []state.Volume{}
	for _, v := range p.volumes {
		if v.manifest != "" {
			saved = append(saved, state.Volume{
				Target: v.Target, Model: v.Model, Image: v.reference, Pod: v.Pod, Tree: v.manifest,
				HuggingFaceName: v.HuggingFaceName, Commit: v.Commit, Selection: v.Selection, PartOf: v.partOf, Folder: v.folder,
			})
		}
	}
	p.mu.Unlock()
	return p.saved.SaveVolumes(saved)
}

// loadVolumes reads what was mounted when the node last ran.
func (p *Peer) loadVolumes() {
	saved, err := p.saved.Volumes()
	if err != nil {
		p.log.Warn("cannot read which models Pods have mounted: the mounts are looked up instead", "error", err)
	}
	for _, v := range saved {
		p.volumes[v.Target] = &volume{
			Volume: csi.Volume{
				Target: v.Target, Model: v.Model, Image: v.Image, Pod: v.Pod,
				HuggingFaceName: v.HuggingFaceName, Commit: v.Commit, Selection: v.Selection,
			},
			reference: v.Image, manifest: v.Tree, restored: true, part: part{partOf: v.PartOf, folder: v.Folder, wasShown: true},
		}
	}
}

// notifyVolumesChanged makes followVolumes update the tasks.
func (p *Peer) notifyVolumesChanged() { concurrent.Wake(p.volumesChanged) }

// followVolumes updates the tasks when volumes or loans change, until ctx ends. It removes volumes that were requested
// and never mounted.
func (p *Peer) followVolumes(ctx context.Context, group *errgroup.Group) error {
	for range concurrent.Ticks(ctx, time.Minute, p.volumesChanged) {
		p.mu.Lock()
		for target, v := range p.volumes {
			if v.manifest == "" && v.partOf == "" && v.waiting == 0 && time.Since(v.lastCall) > abandonedAfter {
				delete(p.volumes, target)
			}
		}
		p.startSelections(ctx, group)
		p.endLoans(time.Now())
		p.updateTasks(ctx, group)
		p.mu.Unlock()
		p.verifier.SaveAgain()
	}
	return ctx.Err()
}
