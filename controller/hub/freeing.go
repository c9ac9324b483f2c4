package hub

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/builtin"
)

// This file decides which images and records the hub frees (ADR 50). It changes nothing. idle.go, earlier.go,
// retain.go and deletion.go carry the decisions out, and room.go collects the facts while a model waits for room.
//
// Time alone frees nothing. Whatever these rules say, an idle model or a retained image goes only after its
// source has shown that it can send every part (packing.Packer.CheckRepackable).

// worth says how much is lost with an image. Images are given up in this order.
type worth int

const (
	// due is an image that goes even if the registry has room.
	due worth = iota
	// spare is one that goes only for a model that then fits.
	spare
	// lastCopy is a spare image that its source cannot give again. Only that of an undo may go: see candidate.mayBeLost.
	lastCopy
	// needed never goes.
	needed
)

// goes reports whether an image is freed now. isInTheWay means that chooseForRoom has chosen it.
func (w worth) goes(isInTheWay bool) bool { return w == due || (w != needed && isInTheWay) }

// worthOfPresent returns the worth of the image that md has now.
func worthOfPresent(md *v1alpha1.ModelDistribution, o observed) worth {
	request, image := md.Annotations[v1alpha1.IdleAnnotation], record.ImageOf(md)
	isChanging := o.refresh != "" || !o.deleting.IsZero()
	switch {
	case request == "", image.Revision == "", isChanging, whyNeverIdle(md) != "":
		return needed
	case request == v1alpha1.IdleRoomNeeded:
		return due
	}
	return spare // the source may be down or overwritten when the next Pod comes
}

// whyNeverIdle returns what in the spec of md keeps it from being freed, or "".
func whyNeverIdle(md *v1alpha1.ModelDistribution) string {
	switch clusters := md.Spec.Targets.Clusters; {
	case !followsSource(md):
		return "its spec names registries of its own"
	case md.Spec.Paused:
		return "it is paused"
	case clusters != nil && clusters.PreloadConfig != nil:
		return "it is preloaded"
	}
	return ""
}

// worthOfEarlier returns the worth of image i of status.earlier. The first one is that of an undo.
func worthOfEarlier(earlier []v1alpha1.EarlierImage, i int, o observed, undoTime time.Duration) worth {
	users, known := usersOf(o, earlier[i].Digest)
	switch since := earlier[i].UnusedSince; {
	case !known || users.PodCount > 0:
		return needed
	case i > 0:
		return due
	case isUndo(o.refresh), since == nil: // the next status has the time
		return needed
	case undoTime == 0:
		return due
	}
	return spare
}

// recordGoes reports whether the deletion of md ends its version in a registry, so that a new object gets
// the source's present files. sharers are the other objects that need the record there. isLone reports
// whether the registry has a record of md's spec without its image.
func recordGoes(md *v1alpha1.ModelDistribution, sharers []*v1alpha1.ModelDistribution, isLone func() bool) bool {
	hasHadImage := record.Of(md) != nil
	switch {
	case len(sharers) > 0:
		return false
	case followsSource(md):
		return hasHadImage // otherwise the record may be that of a lost cluster
	case md.Spec.DeletionPolicy != v1alpha1.DeletionDelete:
		return false
	}
	return hasHadImage || isLone() // a record without its image is what has refused md
}

// imageKey names the present image of an object, or one of status.earlier.
type imageKey struct {
	uid       types.UID
	digest    string
	isEarlier bool
}

// candidate is an image in the built-in registry that no Pod needs.
type candidate struct {
	imageKey
	md    *v1alpha1.ModelDistribution
	image v1alpha1.PackedImage
	// retained is set for the image of a deleted object.
	retained    *shoalv1alpha1.RetainedImage
	worth       worth
	unusedSince time.Time
	// isChecked means that worth does not depend on a source that nobody has asked yet.
	isChecked bool
	// mayBeLost is set for the image of an undo whose time is over, or which the waiting refresh replaces anyway.
	mayBeLost bool
}

// loseSource notes that the source cannot give the image again.
func (c *candidate) loseSource() {
	c.isChecked, c.worth = true, needed
	if c.mayBeLost {
		c.worth = lastCopy
	}
}

// chooseForRoom returns the indexes of the candidates that together make the room which a model lacks.
// It returns none if the model would not fit anyway.
func chooseForRoom(all []candidate, room builtin.RoomAnswer) []int {
	var order []int
	for i, c := range all {
		if c.worth != needed {
			order = append(order, i)
		}
	}
	slices.SortFunc(order, func(i, k int) int {
		a, b := all[i], all[k]
		return cmp.Or(cmp.Compare(a.worth, b.worth), a.unusedSince.Compare(b.unusedSince), cmp.Compare(a.uid, b.uid), i-k)
	})
	return builtin.Fewest(order, func(chosen []int) bool { return bytesFreedBy(chosen, room.Shares) >= room.Lacks })
}

func bytesFreedBy(chosen []int, shares []builtin.Share) (sum int64) {
	isChosen := make(map[int]bool, len(chosen))
	for _, i := range chosen {
		isChosen[i] = true
	}
	for _, share := range shares {
		if !slices.ContainsFunc(share.Images, func(i int) bool { return !isChosen[i] }) {
			sum += share.Bytes
		}
	}
	return sum
}

// firstToGo returns those of the chosen candidates that go now. Last copies wait until they alone are
// enough: one of the other images may get a Pod, and they would then be lost in vain.
func firstToGo(all []candidate, chosen []int) (now []candidate) {
	isLastCopy := func(c candidate) bool { return c.worth == lastCopy }
	for _, i := range chosen {
		now = append(now, all[i])
	}
	if others := slices.DeleteFunc(slices.Clone(now), isLastCopy); len(others) > 0 {
		return others
	}
	return now
}
