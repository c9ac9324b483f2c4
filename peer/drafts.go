package peer

import (
	"context"
	"errors"
	"maps"
	"os"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/client"
)

// A node fetches a draft like any ordinary image. This file changes it to the model's image (ADR 53):
//
//  1. followDrafts finds that the model has an image with the same files. The volumes get its reference.
//  2. The task of that image links the draft's files into its layers. New Pods get the draft meanwhile.
//  3. The volumes' caches move to the image, and the draft is removed. Pods keep their mounts and their files.
//
// After a restart, the saved volumes and the store say which step is next.

const (
	// draftInterval is how often a node with a draft asks whether its model has an image.
	draftInterval = 2 * time.Second
	// draftLookup limits one such question.
	draftLookup = 30 * time.Second
	// maxDraftMisses is after how many such questions in vain a draft without a Pod is left alone.
	maxDraftMisses = 150
)

// namedDraft is the draft of a model of the cluster.
type namedDraft struct{ model, reference string }

// draftState says what is known about the successor of a draft.
type draftState struct {
	checked string // the last reference that the model has had
	isSame  bool   // it has the draft's files
	misses  int    // answers that the model is gone, or has other files
}

// noteDraft lets followDrafts follow a draft that has become available, also if no Pod uses it.
func (t *task) noteDraft() {
	p, d := t.peer, namedDraft{t.model.Name, t.model.Reference}
	if d.model == "" || !draft.Is(d.reference) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.follow(d)
}

// follow adds a draft to p.drafts, unless it is there. p.mu is held.
func (p *Peer) follow(d namedDraft) {
	if _, isKnown := p.drafts[d]; !isKnown {
		p.drafts[d] = draftState{}
	}
}

// relink does step 2. A draft also takes the files that the node has for other models.
func (t *task) relink(ctx context.Context, img *image.Image) error {
	ofDraft := img.DraftDigest()
	t.draft.Store(&ofDraft)
	if img.Model == nil && !draft.Is(t.model.Reference) {
		return nil
	}
	t.isRelinking.Store(true)
	defer t.isRelinking.Store(false)
	t.peer.notifyTaskChanged() // a volume may now have a stand-in
	bytes, err := t.store.Relink(ctx, img.Specs(), t.isAwaited)
	if bytes > 0 {
		t.log.Info("the node has files of the model already", "bytes", bytes)
	}
	return err
}

// draftDigest returns the digest of the draft with the files of the task's image, or "".
func (t *task) draftDigest() digest.Digest {
	if d := t.draft.Load(); d != nil {
		return *d
	}
	return ""
}

// followDrafts does steps 1 and 3 until ctx ends.
func (p *Peer) followDrafts(ctx context.Context) error {
	for range concurrent.Ticks(ctx, draftInterval, nil) {
		for d, state := range p.listDrafts() {
			p.findSuccessor(ctx, d, state)
		}
		for _, t := range p.allTasks() {
			if err := p.leaveDraft(ctx, t); err != nil && ctx.Err() == nil {
				t.log.Warn("the node keeps the model's draft beside its image", "error", err)
			}
		}
	}
	return ctx.Err()
}

// listDrafts updates p.drafts, and returns a copy.
func (p *Peer) listDrafts() map[namedDraft]draftState {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if d := (namedDraft{v.Model, v.reference}); v.manifest != "" && draft.Is(v.reference) && !v.Inline() {
			p.follow(d)
		}
	}
	maps.DeleteFunc(p.drafts, func(d namedDraft, _ draftState) bool { return !p.hasFolder(draft.DigestIn(d.reference)) })
	return maps.Clone(p.drafts)
}

func (p *Peer) hasFolder(manifest digest.Digest) bool {
	if manifest.Validate() != nil {
		return false
	}
	_, err := os.Stat(p.cfg.Store.ModelDir(manifest))
	return err == nil
}

// findSuccessor does step 1. After an error, the next call tries again.
func (p *Peer) findSuccessor(ctx context.Context, d namedDraft, state draftState) {
	ctx, cancel := context.WithTimeout(ctx, draftLookup)
	defer cancel()
	m, err := p.cfg.Tracker.Model(ctx, d.model)
	switch {
	case client.IsNoModel(err): // also for a moment during the change
		state.checked, state.isSame = "", false
	case err != nil || m.Reference == d.reference:
		return
	case m.Reference != state.checked:
		state.checked = m.Reference
		if state.isSame, err = p.hasFilesOf(ctx, m.Reference, d.reference); err != nil {
			return
		}
	}
	if p.noteSuccessor(d, state) {
		p.lend(m.Reference) // a node without a Pod changes, too
	}
}

// noteSuccessor records an answer about a draft. It reports whether the model has an image with its files.
func (p *Peer) noteSuccessor(d namedDraft, state draftState) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !state.isSame {
		state.misses++
	}
	if p.drafts[d] = state; state.misses >= maxDraftMisses {
		delete(p.drafts, d)
	}
	for _, v := range p.volumes {
		isCache := v.manifest != "" && v.Commit != "" // a mount of the draft's own folder cannot move
		if state.isSame && isCache && v.Model == d.model && v.reference == d.reference {
			v.reference = state.checked
			p.notifyVolumesChanged()
		}
	}
	return state.isSame
}

// hasFilesOf reports whether an image lists the files of a draft.
func (p *Peer) hasFilesOf(ctx context.Context, reference, ofDraft string) (bool, error) {
	repos, tag, err := p.cfg.Registries.Open(reference, nil)
	if err != nil {
		return false, err
	}
	defer repos.Close()
	img, err := transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (*image.Image, error) {
		return image.Read(ctx, r, tag, image.TableRoom(0))
	})
	return err == nil && img.DraftDigest() == draft.DigestIn(ofDraft), err
}

// withSuccessor gives a new volume the image that has replaced its draft. The kubelet repeats the attributes
// of a replaced PersistentVolume for minutes.
func (p *Peer) withSuccessor(ctx context.Context, v csi.Volume) csi.Volume {
	if v.Inline() || !draft.Is(v.Image) {
		return v
	}
	if now, err := p.lookUpImage(ctx, v); err == nil && !draft.Is(now) {
		if same, _ := p.hasFilesOf(ctx, now, v.Image); same { // otherwise checkVersion says what the Pod waits for
			v.Image = now
		}
	}
	return v
}

// standIn returns the folder of the draft from which t makes its image, if another volume of v's model shows it.
// The same name matters: any image can claim to have the files of a draft. p.mu is held.
func (p *Peer) standIn(v *volume, t *task) string {
	ofDraft := t.draftDigest()
	if ofDraft == "" || v.Commit == "" || v.Inline() || t.model.rule.Enforced() {
		return ""
	}
	for _, other := range p.volumes {
		if other.manifest == ofDraft && other.Model == v.Model && other.reference == v.reference && !other.Inline() {
			return p.cfg.Store.ModelDir(ofDraft)
		}
	}
	return ""
}

// leaveDraft does step 3, once the task's image is available.
func (p *Peer) leaveDraft(ctx context.Context, t *task) error {
	ofDraft := t.draftDigest()
	if t.availableAt() == "" || !p.hasFolder(ofDraft) {
		return nil
	}
	p.mu.Lock()
	var moving []*volume
	for _, v := range p.volumes {
		if v.manifest == ofDraft && p.taskOf(v) == t {
			moving = append(moving, v)
		}
	}
	p.mu.Unlock()
	for _, v := range moving {
		if err := p.moveVolume(ctx, v, t); err != nil {
			return err
		}
	}
	if p.verdicts.HasDraft(ofDraft) { // another model still has it, and the controller may be reading it
		return nil
	}
	err := p.cfg.Store.RemoveModel(ofDraft)
	if errors.Is(err, store.ErrInUse) || errors.Is(err, store.ErrNotFound) { // another namespace may have the same draft
		return nil
	}
	if err == nil && t.layers.Traffic().Sent == 0 { // no neighbour needs the loan, which would keep the room from Pods
		p.mu.Lock()
		delete(p.loans, t.model.Reference)
		p.mu.Unlock()
		p.notifyVolumesChanged()
	}
	return err
}

// moveVolume makes a mounted volume one of the task's image.
func (p *Peer) moveVolume(ctx context.Context, v *volume, t *task) error {
	p.pinning.Lock()
	defer p.pinning.Unlock()
	p.mu.Lock()
	from, isMounted := v.manifest, p.volumes[v.Target] == v
	p.mu.Unlock()
	dir := t.availableAt()
	if dir == "" || !isMounted {
		return nil
	}
	to := image.ManifestOf(dir)
	if err := p.cfg.Store.Pin(to, store.Mounted); err != nil {
		return errors.Join(err, p.unpinUnused(to))
	}
	if moved, err := p.cfg.Store.MoveCache(ctx, v.Target, from, to); !moved { // it may be about to get its cache
		return errors.Join(err, p.unpinUnused(to))
	} else if err != nil {
		t.log.Warn("the next check corrects the links of a volume", "path", v.Target, "error", err)
	}
	p.mu.Lock()
	v.manifest = to
	p.mu.Unlock()
	t.log.Info("a volume has changed from the draft to the image", "pod", v.Pod)
	p.reportSoon()
	return errors.Join(p.saveVolumes(), p.unpinUnused(from))
}
