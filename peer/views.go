package peer

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The parts below peer/internal know neither tasks nor volumes. This file lists for each what it has to know now.

// roomDemands returns what the node needs of its disk.
func (p *Peer) roomDemands() (all room.Demands) {
	p.mu.Lock()
	defer p.mu.Unlock()
	awaited := map[*task]bool{} // these tasks may not have room.AwaitedPriority yet
	for _, v := range p.volumes {
		t := p.taskOf(v)
		awaited[t] = awaited[t] || v.manifest == ""
		all.InVolumes = append(all.InVolumes, v.manifest)
		if t != nil && t.currentImage() != nil {
			all.InVolumes = append(all.InVolumes, t.currentImage().Manifest())
		}
	}
	requested := map[string]bool{} // by Pods that wait to be scheduled here
	for _, m := range p.desired {
		requested[m.Reference] = requested[m.Reference] || m.Awaited
	}
	describe := func(t *task) room.Demand {
		v := t.imageVolume.State()
		return room.Demand{
			Claim: t.claim, Name: t.model.Name, Dir: t.availableAt(), Priority: t.model.Priority,
			Awaited: awaited[t] || requested[t.model.Reference] || t.model.Priority == room.AwaitedPriority,
			// Without UsedOnlyByMounts, other programs might be reading the model.
			Protected:   !p.cfg.UsedOnlyByMounts || t.model.login != nil || p.isConfigured(t.model),
			ImageVolume: v.Wanted, InContainerd: v.Tree != "", Released: t.ended,
		}
	}
	for _, t := range p.tasks {
		all.Wanted = append(all.Wanted, describe(t))
	}
	for t := range p.ending {
		all.Leaving = append(all.Leaving, describe(t))
	}
	return all
}

// isConfigured reports whether d is for one of Config.Models.
func (p *Peer) isConfigured(d demand) bool {
	return slices.ContainsFunc(p.cfg.Models, func(m wire.DesiredModel) bool { return d.key() == p.demandFor(m).key() })
}

// fileUsers returns who is concerned if files are damaged.
func (p *Peer) fileUsers() (all repair.Users) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.tasks {
		if t.isRefused() { // it repairs nothing, but Pods may still read the files
			continue
		}
		o := repair.Owner{Name: t.model.Name, Reference: t.model.Reference, Dir: t.availableAt(), Alarm: t.checkNow}
		if img := t.currentImage(); img != nil {
			o.Manifest = img.Manifest()
		}
		all.Owners = append(all.Owners, o)
	}
	for _, v := range p.volumes {
		all.Mounts = append(all.Mounts, repair.Mount{
			ID:    repair.MountID{Target: v.Target, Requested: v.requested},
			Model: v.Model, Reference: v.reference, Pod: v.Pod, Manifest: v.manifest,
		})
	}
	return all
}

// imageVolumeModels returns the models that containerd may have to get.
func (p *Peer) imageVolumeModels() (all []imagevolume.Model) {
	for _, t := range p.allTasks() {
		all = append(all, imagevolume.Model{
			Name: t.model.Name, Dir: t.availableAt, Volume: &t.imageVolume, Claim: t.claim, Alarm: t.checkNow, Log: t.log,
		})
	}
	return all
}

// availableTrees returns the folders of the available models for memory.Keeper, the most important ones first.
func (p *Peer) availableTrees() []memory.Tree {
	p.mu.Lock()
	defer p.mu.Unlock()
	mounted := map[digest.Digest]bool{}
	for _, v := range p.volumes {
		mounted[v.manifest] = true
	}
	var out []memory.Tree
	for _, t := range p.tasks {
		if dir, v := t.availableAt(), t.imageVolume.State(); dir != "" && !v.IsUnreadable(dir) {
			out = append(out, memory.Tree{
				Name: t.model.Name, Dir: dir, Priority: t.model.Priority, InUse: mounted[image.ManifestOf(dir)],
				Copy: strings.Join(v.Folders, string(filepath.ListSeparator)),
				Keep: p.cfg.AllInMemory || t.model.Tier == wire.TierMemory,
			})
		}
	}
	slices.SortFunc(out, func(a, b memory.Tree) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Dir, b.Dir))
	})
	return out
}

// sample returns the state of the node for its metrics.
func (p *Peer) sample() nodereport.Sample {
	report := p.Status()
	states := map[string]int{StateResolving: 0, StateFetching: 0, StateReady: 0, StateFailed: 0}
	for _, m := range report.Models {
		states[m.State]++
	}
	return nodereport.Sample{
		Report: report, States: states, LongestWait: p.longestWait(),
		Unsynced: p.cfg.Store.UnsyncedBytes(), SentOfDrafts: p.cfg.Swarm.SentOfDrafts(),
	}
}
