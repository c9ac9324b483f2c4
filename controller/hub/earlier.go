package hub

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
)

// This file manages status.earlier, the images that refreshes have replaced. Each keeps the second
// tag of its refresh while Pods use it. The first one is that of an undo: it stays until its
// room is needed, and its revision and signatures stay until the next refresh.

const tidyOperation = "tidy"

// rememberEarlier adds the image that md has had until now, if it has another one.
func rememberEarlier(md *v1alpha1.ModelDistribution, before v1alpha1.PackedImage, now time.Time) {
	s, current := &md.Status, record.ImageOf(md)
	isFirstPacking := before.Digest == "" && before.Revision == current.Revision && before.PackingRules == current.PackingRules
	hasOnlyNewETags := before.Digest != "" && before.Digest == current.Digest && isOfListing(md, current.Revision)
	if before.Revision == "" || before == current || isFirstPacking || hasOnlyNewETags {
		return
	}
	s.Earlier = slices.DeleteFunc(s.Earlier, func(e v1alpha1.EarlierImage) bool { return e.PackedImage == current })
	// An undo must not lead to an image that Pods never got, such as one that was not signed.
	at, hasOther := 0, func(c v1alpha1.ClusterStatus) bool {
		return c.Reference != "" && !strings.HasSuffix(c.Reference, "@"+before.Digest)
	}
	if slices.ContainsFunc(s.Clusters, hasOther) {
		at = len(s.Earlier)
	}
	s.Earlier = slices.Insert(s.Earlier, at, v1alpha1.EarlierImage{
		PackedImage: before, ReplacedAt: metav1.NewTime(now.Truncate(time.Second)), Freed: before.Digest == "",
	})
}

// earlierDigests returns the other images that the nodes of md's cluster may read.
func earlierDigests(md *v1alpha1.ModelDistribution) (all []string) {
	for _, e := range md.Status.Earlier {
		isStored := !e.Freed && e.Digest != "" && followsSource(md)
		if isStored && e.Digest != md.Status.Digest && !slices.Contains(all, e.Digest) {
			all = append(all, e.Digest)
		}
	}
	return all
}

// usersOf returns the Pods that use an earlier image. known is false unless every cluster has
// counted them.
func usersOf(o observed, image string) (users v1alpha1.ImageUsers, known bool) {
	if image == o.packed.String() { // a commit can leave the chosen files as they are
		return users, true
	}
	for _, c := range o.clusters {
		if c.replica == nil || c.replicaEnds() || c.unreachable != nil {
			return users, false
		}
		counted, ok := c.replica.Status.EarlierImages[image]
		if !ok {
			return users, false
		}
		users.PodCount, users.Pods = users.PodCount+counted.PodCount, append(users.Pods, counted.Pods...)
	}
	return users, true
}

// describeEarlier updates the Pods in status.earlier, and notes when the last one has left.
func describeEarlier(o observed, status *v1alpha1.ModelDistributionStatus) {
	for i, e := range status.Earlier {
		users, known := usersOf(o, e.Digest)
		if !known && !e.Freed {
			continue
		}
		status.Earlier[i].ImageUsers = users
		if users.PodCount > 0 {
			status.Earlier[i].UnusedSince = nil
		} else if e.UnusedSince == nil {
			status.Earlier[i].UnusedSince = new(metav1.NewTime(o.now.Truncate(time.Second)))
		}
	}
}

// tidying says what happens to earlier images. It is also the result of the operation.
type tidying struct {
	keep, free, forget []v1alpha1.PackedImage
}

// planTidying is a pure function.
func planTidying(md *v1alpha1.ModelDistribution, o observed, undoTime time.Duration) (todo tidying) {
	for i, e := range md.Status.Earlier {
		isInTheWay := o.inTheWay[imageKey{md.UID, e.Digest, true}]
		switch isForUndo := i == 0; {
		case e.Freed && isForUndo:
		case e.Freed:
			todo.forget = append(todo.forget, e.PackedImage)
		case worthOfEarlier(md.Status.Earlier, i, o, undoTime).goes(isInTheWay):
			todo.free = append(todo.free, e.PackedImage)
		default:
			todo.keep = append(todo.keep, e.PackedImage)
		}
	}
	return todo
}

// startTidying frees the earlier images that nobody needs.
func (h *reconciler) startTidying(md *v1alpha1.ModelDistribution, o observed) {
	todo := planTidying(md, o, h.cfg.UndoTime)
	work := func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		var done tidying
		err := h.withStore(ctx, md, onlyLocation(md), func(s record.Store) (err error) {
			done, err = tidy(ctx, s, md, todo)
			return err
		})
		return done, err
	}
	h.holds.ensureStarted(operationKey{md.UID, tidyOperation}, fmt.Sprint(todo, o.builtIn.run), work)
}

// tidy carries out a plan. An image that the registry has lost counts as freed. It adds no tag,
// because a plan from an outdated status would bring back one that was just deleted.
func tidy(ctx context.Context, s record.Store, md *v1alpha1.ModelDistribution, todo tidying) (tidying, error) {
	done := tidying{free: slices.Clone(todo.free), forget: todo.forget}
	needed := map[string]bool{record.ImageOf(md).Digest: true} // several commits can have one image
	for _, image := range todo.keep {
		needed[image.Digest] = true
		if isLost, err := s.HasLost(ctx, image.Digest); err != nil {
			return done, err
		} else if isLost {
			done.free = append(done.free, image)
		}
	}
	forUndo := md.Status.Earlier[0].Digest
	for _, image := range todo.free {
		if needed[image.Digest] {
			continue
		}
		if image.Digest == forUndo {
			if err := s.SaveSignatures(ctx, image.Digest); err != nil {
				return done, err
			}
		}
		if err := s.Release(ctx, image.Digest); err != nil {
			return done, err
		}
	}
	for _, image := range todo.forget {
		if needed[image.Digest] || image.Digest == forUndo {
			continue
		}
		if err := s.Forget(ctx, image.Digest); err != nil {
			return done, err
		}
	}
	return done, nil
}

// recordTidying copies the result of the operation into a status.
func recordTidying(status *v1alpha1.ModelDistributionStatus, op operationState) {
	done, _ := op.Result.(tidying)
	status.Earlier = slices.DeleteFunc(status.Earlier, func(e v1alpha1.EarlierImage) bool {
		return e.Freed && slices.Contains(done.forget, e.PackedImage)
	})
	for i, e := range status.Earlier {
		status.Earlier[i].Freed = e.Freed || slices.Contains(done.free, e.PackedImage)
	}
}

// forgetImages deletes the second tags and the saved signatures that md has at a location.
func (h *reconciler) forgetImages(ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location) error {
	return h.withStore(ctx, md, l, func(s record.Store) error {
		for _, e := range md.Status.Earlier {
			if err := s.Forget(ctx, e.Digest); err != nil {
				return err
			}
		}
		if err := s.Forget(ctx, record.ImageOf(md).Digest); err != nil {
			return err
		}
		return endOldHold(ctx, s.Repo, md)
	})
}
