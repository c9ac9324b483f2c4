package byname

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
)

// This file decides about models without Pods. It allows the hub to free them for their room
// (hub/idle.go). It deletes only those that were never packed, those beyond Policy.MaxIdle, and those
// that have outlasted their upload.

// shortIdleTime replaces Policy.IdleTime for a model that cannot be packed, or whose room a Pod needs.
const shortIdleTime = time.Minute

type unusedModel struct {
	md    *v1alpha1.ModelDistribution
	since time.Time
}

func longestUnusedFirst(a, b unusedModel) int {
	return cmp.Or(a.since.Compare(b.since), cmp.Compare(a.md.Name, b.md.Name))
}

// isFreed reports whether md has no room, and gets none until wake is called.
func isFreed(md *v1alpha1.ModelDistribution) bool {
	return md.Status.Phase == v1alpha1.PhaseIdle && md.Annotations[v1alpha1.IdleAnnotation] != ""
}

// wasPacked is also true for a restored object whose status is still empty.
func wasPacked(md *v1alpha1.ModelDistribution) bool {
	return md.Status.Digest != "" || md.Status.Recorded != nil || md.Annotations[v1alpha1.RecordAnnotation] != ""
}

// age counts a model, notes since when it is unused, and lets it make room when that was long enough.
func (p *planner) age(md *v1alpha1.ModelDistribution, used bool) {
	if used {
		delete(md.Annotations, modeluse.UnusedAnnotation)
	}
	if isFreed(md) {
		md.Spec.MaxBytes = new(int64)
		if !used {
			p.freed = append(p.freed, unusedModel{md, p.unusedSince(md)})
		}
		return
	}
	p.counted[md.Name] = versionOf(md)
	if used {
		delete(md.Annotations, v1alpha1.IdleAnnotation)
		return
	}
	since, idle := p.unusedSince(md), p.IdleTime
	if p.hasLostOriginal(md) {
		p.deleteAt(md, since.Add(shortIdleTime))
	}
	isStuck := md.Status.NeededBytes > 0 || failure(md) != nil
	if md.Status.Digest == "" && isStuck {
		idle = min(idle, shortIdleTime)
	}
	p.unused = append(p.unused, unusedModel{md, since})
	p.freeAt(md, since.Add(idle), cmp.Or(md.Annotations[v1alpha1.IdleAnnotation], v1alpha1.IdleUnused))
}

// hasLostOriginal reports whether md is a second tag for an image in the built-in registry that no ModelDistribution
// has any more. That tag would keep the layers of a deleted checkpoint for ever. If the image is retained, the next Pod
// gets it again.
func (p *planner) hasLostOriginal(md *v1alpha1.ModelDistribution) bool {
	isCopy := registries.HasBuiltInSource(&md.Spec) && md.Status.Digest != ""
	return isCopy && !p.in.originals[md.Status.Revision] && !isPreloaded(md)
}

// deleteAt deletes an unused model when it is due.
func (p *planner) deleteAt(md *v1alpha1.ModelDistribution, due time.Time) {
	if p.now.Before(due) {
		p.planAgainAt(due)
	} else if !slices.Contains(p.remove, md) {
		p.remove = append(p.remove, md)
	}
}

func (p *planner) unusedSince(md *v1alpha1.ModelDistribution) time.Time {
	since, err := time.Parse(time.RFC3339, md.Annotations[modeluse.UnusedAnnotation])
	if err != nil {
		since = p.now
		metav1.SetMetaDataAnnotation(&md.ObjectMeta, modeluse.UnusedAnnotation, since.UTC().Format(time.RFC3339))
	}
	return since
}

// freeAt frees the room of an unused model when it is due. why is a value of v1alpha1.IdleAnnotation.
func (p *planner) freeAt(md *v1alpha1.ModelDistribution, due time.Time, why string) {
	switch {
	case p.now.Before(due):
		p.planAgainAt(due)
	case p.MaxIdle > 0 && isPreloaded(md):
		delete(md.Annotations, v1alpha1.IdleAnnotation)
	case p.MaxIdle > 0 && wasPacked(md):
		metav1.SetMetaDataAnnotation(&md.ObjectMeta, v1alpha1.IdleAnnotation, why)
	default:
		p.deleteAt(md, due)
	}
}

func isPreloaded(md *v1alpha1.ModelDistribution) bool {
	return md.Spec.Targets.Clusters != nil && md.Spec.Targets.Clusters.PreloadConfig != nil
}

// whyKept returns why an unused model cannot make room, or "".
func (p *planner) whyKept(md *v1alpha1.ModelDistribution) string {
	switch {
	case p.MaxIdle == 0:
		return ""
	case isPreloaded(md):
		return "it is preloaded"
	}
	return md.Status.NotFreed
}

// forgetOldest deletes the freed models beyond the bound.
func (p *planner) forgetOldest() {
	slices.SortFunc(p.freed, longestUnusedFirst)
	for _, u := range p.freed[:max(len(p.freed)-p.MaxIdle, 0)] {
		mayBeLastCopy := p.whyKept(u.md) != ""
		keepsUndoImage := p.MaxIdle > 0 && slices.ContainsFunc(u.md.Status.Earlier, p.isKeptForUndo)
		if !mayBeLastCopy && !keepsUndoImage {
			p.remove = append(p.remove, u.md)
		}
	}
}

// isKeptForUndo reports whether an image is stored, and its time for an undo is not over.
func (p *planner) isKeptForUndo(e v1alpha1.EarlierImage) bool {
	return !e.Freed && (e.UnusedSince == nil || p.now.Before(e.UnusedSince.Add(p.UndoTime)))
}

// wake lets the hub bring back a freed model. Like a new one, it first has no room.
func (p *planner) wake(r *request, md *v1alpha1.ModelDistribution) note {
	refusal, ok := p.count(r, md)
	if ok {
		delete(md.Annotations, v1alpha1.IdleAnnotation)
	}
	return refusal
}

// makeRoom frees the first of the unused models without which the wanted versions fit. The next plan
// continues. It reports false if all of them would not be enough.
func (p *planner) makeRoom(wanted versions, fit func(versions) bool) bool {
	spare := slices.DeleteFunc(slices.Clone(p.unused), func(u unusedModel) bool { return p.whyKept(u.md) != "" })
	slices.SortFunc(spare, longestUnusedFirst)
	chosen := builtin.Fewest(spare, func(gone []unusedModel) bool {
		rest := maps.Clone(wanted)
		for _, u := range gone {
			delete(rest, u.md.Name)
		}
		return fit(rest)
	})
	if len(chosen) == 0 {
		return false
	}
	p.freeAt(chosen[0].md, chosen[0].since.Add(shortIdleTime), v1alpha1.IdleRoomNeeded)
	return true
}

// keptModels returns a sentence about the unused models that cannot make room, or "". It is short,
// because the Event also has a command.
func (p *planner) keptModels() string {
	const longestReason = 60
	var kept []string
	for _, u := range p.unused {
		if why := p.whyKept(u.md); why != "" {
			kept = append(kept, u.md.Name+" ("+conditions.Truncate(why, longestReason)+")")
		}
	}
	if len(kept) == 0 {
		return ""
	}
	slices.Sort(kept)
	return "These unused models stay until you delete them: " + words.FirstOf(kept, ", ") + ". "
}

// release brings back an idle model that a person has taken over. No limit applies to it any more.
func release(md *v1alpha1.ModelDistribution) {
	if md.Annotations[v1alpha1.IdleAnnotation] != "" && md.DeletionTimestamp.IsZero() {
		delete(md.Annotations, v1alpha1.IdleAnnotation)
		md.Spec.MaxBytes = nil
	}
}
