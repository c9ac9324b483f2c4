package hub

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/record"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// After each refusal for lack of room, the hub asks the built-in registry what the model lacks, and what
// the unused images would give. chooseForRoom decides. Each chosen image is then freed by the
// reconciliation of its own object, which checks again that no Pod needs it.

const (
	roomOperation = "room"
	// choiceTime is how long a choice holds. A refused packing is repeated sooner, and chooses again.
	choiceTime = 2 * maxRetryDelay
	// roomTimeout limits the registry's answer, and the check of one source.
	roomTimeout = 5 * time.Minute
	// maxLostSources limits reconciler.lostSources.
	maxLostSources = 4096
)

// roomChoice has the images that are in the way of a model. It serves one model at a time, because two
// would both count on the same free room. After a restart, the next refusal chooses again.
type roomChoice struct {
	mu     sync.Mutex
	waiter types.UID
	until  time.Time
	images map[imageKey]bool
}

// inTheWay returns the chosen images. The caller does not change them.
func (c *roomChoice) inTheWay(now time.Time) map[imageKey]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !now.Before(c.until) {
		return nil
	}
	return c.images
}

func (c *roomChoice) servesOther(waiter types.UID, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waiter != waiter && len(c.images) > 0 && now.Before(c.until)
}

// set replaces the choice, unless ctx has ended because the model no longer waits.
func (c *roomChoice) set(ctx context.Context, waiter types.UID, chosen []candidate) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.waiter, c.until, c.images = waiter, time.Now().Add(choiceTime), map[imageKey]bool{}
	for _, image := range chosen {
		c.images[image.imageKey] = true
	}
	return nil
}

func (c *roomChoice) withdraw(waiter types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiter == waiter {
		c.images = nil
	}
}

// lacksRoom reports whether the built-in registry has refused an image. A Job reports only the text.
func lacksRoom(err error) bool {
	return err != nil && strings.Contains(err.Error(), builtin.NoRoomAdvice)
}

// refusedForRoom returns the operation of an object that the built-in registry has refused.
func refusedForRoom(o observed) (_ operationState, ok bool) {
	if lacksRoom(o.packing.Err) {
		return o.packing, true
	}
	for _, r := range o.registries {
		if lacksRoom(r.copy.Err) {
			return r.copy, true
		}
	}
	return operationState{}, false
}

// startMakingRoom chooses images once after each refusal, and withdraws the choice when md no longer waits.
func (h *reconciler) startMakingRoom(md *v1alpha1.ModelDistribution, o observed) {
	refused, isRefused := refusedForRoom(o)
	i := slices.IndexFunc(o.locations, func(l registries.Location) bool { return l.Host == builtin.Host })
	hasStopped := md.Spec.Paused || !o.deleting.IsZero() || o.idle.wanted
	if !isRefused || i < 0 || hasStopped {
		h.rooms.cancelUnwanted(md.UID, func(string) bool { return false })
		h.roomChoice.withdraw(md.UID)
		return
	}
	key := operationKey{md.UID, roomOperation}
	if h.rooms.state(key).Running { // a new input would cancel it
		return
	}
	h.rooms.ensureStarted(key, refused.Next.String(), func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		err := h.makeRoom(ctx, md.UID, o.locations[i])
		if err != nil && ctx.Err() == nil {
			h.cfg.Log.WarnContext(ctx, "cannot find out whether unused images would make room", "model", replicaName(md), "error", err)
		}
		return nil, err
	})
}

// makeRoom chooses the images that go for the model whose place is `at`, and tells their objects.
func (h *reconciler) makeRoom(ctx context.Context, waiter types.UID, at registries.Location) error {
	if h.roomChoice.servesOther(waiter, time.Now()) {
		return nil
	}
	all, err := h.findCandidates(ctx)
	if err != nil {
		return err
	}
	room, err := h.askForRoom(ctx, at, all)
	if err != nil {
		return err
	}
	chosen := chooseForRoom(all, room)
	for h.checkSources(ctx, all, chosen) {
		chosen = chooseForRoom(all, room)
	}
	going := firstToGo(all, chosen)
	if err := h.roomChoice.set(ctx, waiter, going); err != nil {
		return err
	}
	for _, c := range going {
		if c.worth == lastCopy {
			h.warn(c.md, "UndoImageFreed", "Reconcile", fmt.Sprintf("another model needs room in the built-in registry, so the image of "+
				"the revision %s is freed before byName.undoTime has passed. Its source cannot give it again now", c.image.Revision))
		}
		h.enqueue(ctrl.Request{NamespacedName: client.ObjectKeyFromObject(c.md)}, 0)
	}
	return nil
}

// findCandidates returns the images of the built-in registry that no Pod needs.
func (h *reconciler) findCandidates(ctx context.Context) (found []candidate, _ error) {
	all, err := h.listDistributions(ctx)
	if err != nil {
		return nil, err
	}
	for i := range all {
		md := &all[i]
		isUnused := md.Annotations[v1alpha1.IdleAnnotation] != "" && md.Status.Phase != v1alpha1.PhaseIdle
		mayHaveUnused := isUnused || len(earlierDigests(md)) > 0
		if !mayHaveUnused || !followsSource(md) || isInFleet(md) || !md.DeletionTimestamp.IsZero() {
			continue
		}
		o, err := h.observe(ctx, md)
		if err != nil {
			return nil, err
		}
		found = append(found, h.candidatesOf(md, o, all)...)
	}
	for i, c := range found {
		if _, _, isLost := h.lostSources.Get(c.imageKey, time.Now()); isLost && !c.isChecked {
			found[i].loseSource()
		}
	}
	return found, nil
}

func (h *reconciler) candidatesOf(md *v1alpha1.ModelDistribution, o observed, all []v1alpha1.ModelDistribution) (found []candidate) {
	if w := worthOfPresent(md, o); w != needed && !o.idle.freed && len(sharersOf(md, all)) == 0 {
		image := record.ImageOf(md)
		since, _ := time.Parse(time.RFC3339, md.Annotations[modeluse.UnusedAnnotation]) // it only decides the order
		found = append(found, candidate{imageKey: imageKey{md.UID, image.Digest, false}, md: md, image: image, worth: w, unusedSince: since})
	}
	for i, e := range md.Status.Earlier {
		c := candidate{imageKey: imageKey{md.UID, e.Digest, true}, md: md, image: e.PackedImage}
		c.worth = worthOfEarlier(md.Status.Earlier, i, o, h.cfg.UndoTime)
		c.isChecked = c.worth == due
		if e.UnusedSince != nil {
			c.unusedSince = e.UnusedSince.Time
		}
		if c.worth != needed && slices.Contains(earlierDigests(md), e.Digest) && !e.Freed {
			found = append(found, c)
		}
	}
	return found
}

func (h *reconciler) askForRoom(ctx context.Context, at registries.Location, all []candidate) (builtin.RoomAnswer, error) {
	if len(all) == 0 {
		return builtin.RoomAnswer{}, nil
	}
	question := builtin.RoomQuestion{Repository: at.Repository, Tag: at.Tag}
	for _, c := range all {
		own := onlyLocation(c.md)
		tags := record.Store{Namespace: c.md.Namespace, Version: own.Tag}.TagsOf(c.digest, !c.isEarlier)
		question.Images = append(question.Images, builtin.Tags{Repository: own.Repository, Tags: tags})
	}
	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	return h.packer.Registries.BuiltIn.AskForRoom(ctx, question)
}

// checkSources asks the sources of the chosen candidates. It reports whether that has changed a worth.
func (h *reconciler) checkSources(ctx context.Context, all []candidate, chosen []int) (changed bool) {
	for _, i := range chosen {
		c := &all[i]
		if c.isChecked {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, roomTimeout)
		err := h.packer.CheckRepackable(limited, packing.NewTask(c.md, onlyLocation(c.md)), c.image)
		cancel()
		if ctx.Err() != nil {
			return false
		}
		c.isChecked = true
		if err != nil {
			h.lostSources.Put(c.imageKey, struct{}{}, time.Now())
			c.loseSource()
			changed = true
		}
	}
	return changed
}
