package hub

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/record"
)

// This file is the model of TestHistories. It knows the files, the Pods and the time, and reads the
// registry's disk. It uses none of the hub's rules.

// promises is what the model remembers about a slot.
type promises struct {
	// images has the files of each manifest that was seen, and zero for one that is no model.
	images map[string]files
	// stored are the images with a tag.
	stored []string
	// version is the image that was last Ready, until somebody ends the version.
	version string
	// retained is the image that has outlasted its object, until another object has the tag.
	// isRecorded means that the present cluster has seen that deletion.
	retained   string
	isRecorded bool
	// mayMove means that a refresh or an undo was asked for since.
	mayMove bool
	// lastUsed is when an image was last the present one, or had a Pod.
	lastUsed map[string]time.Time
}

// window is what has happened since the last action began.
type window struct {
	lastChange time.Time
	// isCalm means that the hub has finished all work, and wasCalm that it had before the action.
	isCalm, wasCalm bool
	// givenUp are the sizes of images that have gone for room, and arrived those of new ones.
	givenUp, arrived []int64
	freedOther       bool
	// hasRepacked means that a refresh has packed the files of an earlier image. That takes room only until its end.
	hasRepacked bool
	// withoutLastCopy is the room that could have been made when a last copy went instead.
	withoutLastCopy int64
}

func (h *history) fail(s *slot, format string, values ...any) {
	h.t.Helper()
	h.t.Fatalf("%s %s: %s\n%+v", time.Now().Format(time.TimeOnly), s.replica(), fmt.Sprintf(format, values...), h.object(s.key))
}

// checkStep checks one reconciliation. The object is nil if it does not exist.
func (h *history) checkStep(s *slot, before, after *v1alpha1.ModelDistribution) {
	var stored []string
	for _, image := range h.tagged(s.repository) {
		if _, isKnown := s.images[image]; !isKnown {
			s.images[image], _ = h.filesOf(s.repository, image)
		}
		if s.images[image] != (files{}) && !slices.Contains(stored, image) {
			stored = append(stored, image)
		}
	}
	for _, image := range stored {
		if !slices.Contains(s.stored, image) {
			h.t.Logf("  %s stores %v", s.replica(), s.images[image])
			h.arrived, h.lastChange = append(h.arrived, s.images[image].size()), time.Now()
		}
	}
	for _, image := range s.stored {
		if !slices.Contains(stored, image) {
			h.t.Logf("  %s frees %v", s.replica(), s.images[image])
			h.lastChange = time.Now()
			h.checkFreed(s, before, after, image)
		}
	}
	if before != nil && after != nil && after.Status.Digest != before.Status.Digest && slices.Contains(s.stored, after.Status.Digest) {
		request := pendingRefresh(before)
		h.hasRepacked = h.hasRepacked || request != "" && !isUndo(request)
	}
	s.stored = stored
	if !slices.Contains(stored, s.retained) || after != nil && isPacked(after) && after.DeletionTimestamp.IsZero() {
		s.retained = ""
	}
	if before != nil && after == nil {
		h.noteDeletion(s, before)
	}
	if after != nil && after.DeletionTimestamp.IsZero() {
		h.checkFiles(s, after)
	}
}

// checkFreed checks an image that has lost its last tag.
func (h *history) checkFreed(s *slot, before, md *v1alpha1.ModelDistribution, image string) {
	f, o := s.images[image], h.originOf(s)
	if slices.Contains(h.cluster.pods[s.replica()], image) {
		h.fail(s, "%v was freed under a Pod", f)
	}
	last := cmp.Or(md, before)
	isReplaced := md != nil && md.Spec.ReplaceTag
	switch {
	case image == s.retained && !isReplaced && !h.canBeSent(f):
		h.fail(s, "the retained %v was freed although no source can send it", f)
	case image == s.retained && !isReplaced:
		h.givenUp = append(h.givenUp, f.size())
		return
	case last != nil && !last.DeletionTimestamp.IsZero() && last.Spec.DeletionPolicy == v1alpha1.DeletionRetain && last.Status.Digest == image:
		h.fail(s, "%v was deleted with its object, whose policy is Retain", f)
	case md == nil || !md.DeletionTimestamp.IsZero() || isReplaced:
		h.freedOther = true
		return
	}
	isForUndo := len(md.Status.Earlier) > 0 && md.Status.Earlier[0].Digest == image
	switch idle := md.Annotations[v1alpha1.IdleAnnotation]; {
	case record.ImageOf(before).Digest != image && !isForUndo:
		h.freedOther = true
	case record.ImageOf(md).Digest != image:
		isOver := time.Since(s.lastUsed[image]) >= historyUndoTime-time.Second // a status has whole seconds
		if !isOver && !o.canSend(f) && pendingRefresh(before) == "" && h.wasCalm {
			h.fail(s, "%v was the last copy for an undo, and has gone for another model", f)
		}
		if h.givenUp = append(h.givenUp, f.size()); !o.canSend(f) && h.withoutLastCopy == 0 {
			h.withoutLastCopy = h.room() + h.unusedBytes()
		}
	case idle == "":
		h.fail(s, "%v was freed although it is not idle", f)
	case !o.canSend(f):
		h.fail(s, "%v was freed although its source cannot send every part", f)
	case idle == v1alpha1.IdleUnused:
		h.givenUp = append(h.givenUp, f.size())
	default:
		h.freedOther = true
	}
}

// canBeSent reports whether any source can send f. The endpoint of a slot may have changed since its deletion.
func (h *history) canBeSent(f files) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(h.origins)), func(o *origin) bool { return o.canSend(f) })
}

// isRepackable reports whether the source of s can send an image. The hub may remember a failure for a while.
func (h *history) isRepackable(s *slot, image string) bool {
	o, f := h.originOf(s), s.images[image]
	hasLostCommit := o.commits != nil && len(o.commits) < len(o.had) // the hub then does not look for the same files
	return o.canSend(f) && !hasLostCommit && time.Since(o.changedAt) > h.cfg.RecheckInterval+calmTime
}

// unusedBytes returns the size of the idle models and retained images that could be packed again.
func (h *history) unusedBytes() (sum int64) {
	for _, s := range h.slots {
		image := ""
		switch md := h.object(s.key); {
		case md == nil && s.isRecorded:
			image = s.retained
		case md != nil && md.Annotations[v1alpha1.IdleAnnotation] != "" && pendingRefresh(md) == "":
			image = md.Status.Digest
		}
		if h.isRepackable(s, image) {
			sum += s.images[image].size()
		}
	}
	return sum
}

// noteDeletion ends a version with the policy Delete, unless only a lost cluster has had its image.
func (h *history) noteDeletion(s *slot, md *v1alpha1.ModelDistribution) {
	hasHadImage := record.ImageOf(md).Revision != ""
	endsLoneRecord := !s.isNamed && !slices.Contains(s.stored, s.version)
	if md.Spec.DeletionPolicy == v1alpha1.DeletionDelete && (hasHadImage || endsLoneRecord) {
		s.version = ""
	}
	if md.Spec.DeletionPolicy == v1alpha1.DeletionRetain && slices.Contains(s.stored, md.Status.Digest) {
		s.retained, s.isRecorded = md.Status.Digest, true
	}
}

// checkFiles checks that a Ready object has the files that it should have.
func (h *history) checkFiles(s *slot, md *v1alpha1.ModelDistribution) {
	image, o := md.Status.Digest, h.originOf(s)
	if image != "" {
		s.lastUsed[image] = time.Now()
	}
	f, was := s.images[image], s.images[s.version]
	if isReady(md) && !slices.Contains(s.stored, image) {
		h.fail(s, "it is Ready without its image")
	}
	if isReady(md) && !slices.Contains(o.had, f) {
		h.fail(s, "it is Ready with %v, which the source in its spec has never had", f)
	}
	if !apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionSynced) {
		return
	}
	isAsked := s.mayMove || md.Spec.ReplaceTag
	switch {
	case s.version == "" || s.version == image:
	case f == was && !isAsked:
		h.fail(s, "the same files have another digest")
	case !isAsked:
		h.fail(s, "its files have changed from %v to %v", was, f)
	}
	s.version, s.mayMove = image, pendingRefresh(md) != ""
}

// checkCalm checks what has to hold when the hub has nothing left to do.
func (h *history) checkCalm() {
	h.isCalm = true
	for _, s := range h.slots {
		if md := h.object(s.key); md != nil {
			h.checkDelivered(s, md)
			h.checkTidy(s, md)
		} else if isListed := h.retainedImage(s.imageName()) != nil; isListed != h.hasTag(s.imageName()) {
			h.fail(s, "it has no object and %d images, and is listed as retained: %t", len(s.stored), isListed)
		}
	}
	if h.wasCalm && len(h.givenUp) > 0 { // otherwise the waiting model may have gone after the choice
		h.checkRoom()
	}
}

// checkDelivered checks that a model is Ready if its source can send it, and it fits. That includes the
// remedies of refusals, because they change what the version is.
func (h *history) checkDelivered(s *slot, md *v1alpha1.ModelDistribution) {
	if !md.DeletionTimestamp.IsZero() {
		h.fail(s, "its deletion does not end")
	}
	o := h.originOf(s)
	want := o.present
	if s.version != "" && !md.Spec.ReplaceTag && !s.isNamed {
		want = s.images[s.version]
	}
	canBeSent := !o.isArchived && o.present == want
	if s.isNamed { // it may get any of its revisions
		resolved := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionSourceResolved)
		needsRefresh := resolved != nil && resolved.Reason == conditions.ReasonNeedsRefresh
		if was, isKnown := s.images[record.ImageOf(md).Digest]; needsRefresh && isKnown && o.present == was && !o.isArchived {
			h.fail(s, "it asks for a refresh, although its source has %v", was)
		}
		canBeSent, want.blocks = !o.isArchived && !needsRefresh, 2
	}
	if isReady(md) || isPacked(md) || md.Annotations[v1alpha1.IdleAnnotation] != "" {
		return
	}
	if s.isNamed && slices.Contains(s.stored, record.ImageOf(md).Digest) {
		h.fail(s, "it is not Ready, although the registry has its image")
	}
	if fits := want.size()+block/4 < h.room()+h.unusedBytes() && !h.hasReservations(); canBeSent && fits {
		h.fail(s, "it is not Ready, although %v can be sent, and fits", want)
	}
}

// checkTidy checks that the hub frees what is due.
func (h *history) checkTidy(s *slot, md *v1alpha1.ModelDistribution) {
	for _, image := range s.stored {
		isPresent := record.ImageOf(md).Digest == image
		hasPods := slices.Contains(h.cluster.pods[s.replica()], image)
		isForUndo := len(md.Status.Earlier) > 0 && md.Status.Earlier[0].Digest == image
		switch {
		case isPresent && md.Annotations[v1alpha1.IdleAnnotation] == v1alpha1.IdleRoomNeeded && h.isRepackable(s, image):
			h.fail(s, "%v is stored, although its room is needed", s.images[image])
		case isPresent || hasPods || !isReady(md):
		case !isForUndo, md.Status.Earlier[0].UnusedSince == nil:
			h.fail(s, "%v is stored, although nobody needs it", s.images[image])
		}
	}
}

// checkRoom checks that images were given up only for a model that then fits, and that it needed each.
func (h *history) checkRoom() {
	switch {
	case h.hasReservations(): // the model fits, and its source does not send it
	case h.hasRepacked:
	case len(h.arrived) == 0:
		h.t.Fatalf("images of %v bytes were given up, and no model has arrived", h.givenUp)
	case len(h.arrived) != 1 || h.freedOther:
	case h.room() > slices.Min(h.givenUp)+block/8:
		h.t.Fatalf("images of %v bytes were given up, and %d are still free", h.givenUp, h.room())
	case h.withoutLastCopy > h.arrived[0]+block/8:
		h.t.Fatalf("a last copy was given up for %d bytes, although %d could be had without it", h.arrived[0], h.withoutLastCopy)
	}
}
