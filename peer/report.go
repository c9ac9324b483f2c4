package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/permission"
	"github.com/shoal-project/shoal/tracker/wire"
)

// reportBusy and reportIdle are the intervals between reports while models are being fetched, and while nothing
// changes.
const reportBusy, reportIdle = 500 * time.Millisecond, 10 * time.Second

// Status returns the progress of the node's models. The node reports the same to the tracker.
func (p *Peer) Status() wire.Progress {
	models, _ := p.progress()
	status := p.report(models)
	status.Problems = p.checkup.AddFromTracker(status.Problems)
	return status
}

// notifyTaskChanged sends the next report at once, and wakes the calls of AwaitVolume.
func (p *Peer) notifyTaskChanged() {
	if before := p.taskChanged.Swap(new(make(chan struct{}))); before != nil {
		close(*before)
	}
	p.reportSoon()
}

// reportSoon sends the next report at once.
func (p *Peer) reportSoon() { concurrent.Wake(p.reportNow) }

// sendReports reports to the tracker until ctx ends.
func (p *Peer) sendReports(ctx context.Context) error {
	var failed bool
	for ctx.Err() == nil {
		models, busy := p.progress()
		err := p.sendReport(ctx, p.report(models))
		if err != nil && !failed && ctx.Err() == nil {
			p.log.Warn("cannot report to the tracker", "error", err)
		}
		failed = err != nil
		pause := reportIdle
		switch {
		case failed:
			pause = retry.Jitter(trackerRetry.Max / 2)
		case busy:
			pause = reportBusy
		}
		concurrent.Sleep(ctx, pause, p.reportNow)
	}
	return ctx.Err()
}

func (p *Peer) report(models []wire.ModelProgress) wire.Progress {
	models = p.limitSelected(models)
	p.countPods(models)
	out := wire.Progress{Node: p.cfg.Name, Version: p.cfg.Version, Models: models, Unused: p.unusedImages(models), Disk: p.disk()}
	out.Problems = slices.Concat(p.nodeProblems(), p.podProblems())
	out.Waits, out.Mounts, out.Uses = p.podWaits(), p.mounts(), p.updateUses()
	out.Images, out.FetchesImages = p.engineImages.Progress(), true
	if p.cfg.Throttled != nil {
		out.Throttled = p.cfg.Throttled()
	}
	return out
}

// disk returns the space and the speed of the node. It is zero if the disk cannot be read: the models then report the error.
func (p *Peer) disk() wire.Disk {
	size, free, err := p.cfg.Store.Capacity()
	if err != nil {
		return wire.Disk{}
	}
	missing, err := p.cfg.Store.MissingSpace(nil, 0, nil)
	if err != nil {
		return wire.Disk{}
	}
	ip, _, _ := net.SplitHostPort(p.cfg.Swarm.Addr()) // it is that of a listener
	speeds := p.speeds.Read(p.cfg.Dir, ip)
	return wire.Disk{
		Size: size, Free: free, Stored: p.cfg.Store.StoredBytes(), Room: -missing,
		WriteRate: speeds.WriteRate, LinkRate: speeds.LinkRate, WriteCache: speeds.WriteCache,
		SmallPages: p.cfg.Store.HasSmallPages(),
	}
}

// unusedImages returns the wire.ImageID of the cluster's models that are on the disk, and not among those reported. A Pod
// starts at once with such a model. Whole drafts are always listed: see wire.Progress.
func (p *Peer) unusedImages(reported []wire.ModelProgress) (unused []string) {
	named := map[string]bool{}
	for _, m := range reported {
		named[wire.ImageID(m.Reference)] = true
	}
	for _, id := range p.offers.IDs() {
		if !named[id] {
			unused = append(unused, id)
		}
	}
	unused = slices.AppendSeq(unused, maps.Keys(p.wholeDrafts()))
	slices.Sort(unused)
	return unused
}

// progress returns the progress of all named models. busy means that one of them is not ready.
func (p *Peer) progress() (models []wire.ModelProgress, busy bool) {
	for _, t := range p.allTasks() {
		if t.model.Name == "" {
			continue // the cluster has no such model: a Pod names the image itself, or the model has another image now
		}
		m, _ := t.progress()
		models = append(models, m)
		busy = busy || m.State != StateReady
	}
	slices.SortFunc(models, func(a, b wire.ModelProgress) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Reference, b.Reference))
	})
	return models, busy
}

// progress returns the progress of the model. err is its current error.
func (t *task) progress() (out wire.ModelProgress, err error) {
	t.mu.Lock()
	out = wire.ModelProgress{
		Name: t.model.Name, Reference: t.model.Reference, State: t.state,
		Seconds: time.Since(t.started).Seconds(), InMemoryBytes: -1,
	}
	if s, ok := t.keeper.State(t.tree); ok && t.tree != "" {
		out.InMemoryBytes, out.FileBytes = s.InMemory, s.Total
	}
	if t.state == StateReady {
		out.Seconds = t.readyAfter.Seconds()
	}
	err = cmp.Or(t.err, t.gate.Unconfirmed())
	var manifest digest.Digest
	if img := t.currentImage(); img != nil {
		out.Total, out.Note, out.Digest, manifest = img.Size(), img.Note(), img.Digest().String(), img.Manifest()
	}
	imageVolume, tree := t.imageVolume.State(), t.tree
	t.mu.Unlock()
	out.HasEarlier = out.State != StateReady && t.peer.cfg.Store.NamesOther(out.Name, manifest)
	held, size := t.layers.Bytes()
	moved := t.layers.Traffic()
	out.Bytes, out.RegistryBytes, out.PeerBytes, out.WastedBytes = held, moved.FromRegistry, moved.FromPeers, moved.Wasted
	awaitsNetwork := out.State == StateResolving || held < size
	var trouble error
	if out.State != StateReady {
		trouble = t.layers.Trouble()
	}
	if errors.Is(err, nodereport.ErrDamaged) && trouble != nil {
		err = fmt.Errorf("%w, but: %w", err, trouble)
	}
	err = cmp.Or(err, trouble)
	if err != nil {
		out.Error, out.NodeFault = err.Error(), nodereport.IsNodeFault(err)
	}
	noRoomForCopy := addImageVolume(&out, imageVolume, tree)
	t.markIfStuck(&out, cmp.Or(err, noRoomForCopy), awaitsNetwork)
	return out, err
}

// addImageVolume corrects the progress of a model whose files are available in tree. The model is ready when
// containerd has it. It returns the error if containerd's disk has no room.
func addImageVolume(m *wire.ModelProgress, v imagevolume.State, tree string) (noRoom error) {
	switch {
	case !v.Wanted || m.State != StateReady:
	case v.Tree == tree:
		m.SecondCopy = v.SecondCopy
	case v.Err != nil:
		m.State, m.Error, m.NodeFault = StateFailed, v.Err.Error(), true
		if errors.Is(v.Err, store.ErrNoSpace) {
			return v.Err
		}
	default:
		m.State = StateFetching
	}
	return nil
}

// slowestDisk is the lowest rate, in bytes per second, at which a sound disk hashes, syncs or unpacks a model.
const slowestDisk = 10 << 20

// stall is what a task remembers to find out whether it is stuck.
type stall struct {
	watch stuck.Watch
	last  wire.ModelProgress
	cause stuck.Cause // of last
}

// markIfStuck sets m.Stuck and m.Error if the task makes no progress. err is its current error. awaitsNetwork is false
// while the node works on its own disk.
func (t *task) markIfStuck(m *wire.ModelProgress, err error, awaitsNetwork bool) {
	p := t.peer
	sample := stuck.Sample{Verified: m.Bytes, Received: m.RegistryBytes + m.PeerBytes}
	switch {
	case errors.Is(err, permission.ErrClaimed), t.isRelinking.Load(): // the mirror is reading the layer, or the node its files
		sample.Excused = true
	case err != nil:
		sample.Cause = stuck.CauseOf(nodereport.WithReason(err), stuck.Other)
	case m.Error != "": // containerd does not take the image volume
		sample.Cause = stuck.Because(stuck.Other, m.Error)
	case m.State != StateReady:
		sample.Excused = p.cfg.Throttled != nil && p.cfg.Throttled() != "" || p.isHeld(t)
	}
	if !awaitsNetwork || len(p.cfg.Adopt) > 0 {
		sample.Patience = stuck.AfterSilence + time.Duration(m.Total/slowestDisk)*time.Second
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &t.stall
	if m.State == StateReady {
		*s = stall{}
		return
	}
	if t.claim.LacksRoom() || m.Digest != s.last.Digest || errors.Is(err, nodereport.ErrDamaged) && m.Bytes < s.last.Bytes {
		s.watch.Forget()
	}
	if s.cause = s.watch.Observe(sample, p.now()); s.cause.Reason != "" {
		m.Stuck, m.Error = s.cause.Reason, s.cause.Message
	}
	s.last = *m
}
