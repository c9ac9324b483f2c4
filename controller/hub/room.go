package hub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// After each refusal for lack of room, the hub asks the built-in registry what the model lacks, and what
// the unused images would give. chooseForRoom decides. Each chosen image is then freed by the
// reconciliation of its own object, which checks again that no Pod needs it. A retained image goes at once.
// The hub does not see the refusal of an upload, so shoal distribute reports that in builtin.RoomAnnotation.

const (
	roomOperation = "room"
	// choiceTime is how long a choice holds. A refused packing is repeated sooner, and chooses again.
	choiceTime = 2 * maxRetryDelay
	// roomTimeout limits the registry's answer, and the check of one source.
	roomTimeout = 5 * time.Minute
	// maxRoomTries is how often the search for room fails before an upload hears that none comes.
	maxRoomTries = 6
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

// lastRefusal returns a text that differs for each refusal of an object's image by the built-in registry.
// It is "" if the object does not wait for room.
func lastRefusal(o observed) string {
	isTarget := slices.ContainsFunc(o.locations, func(l registries.Location) bool { return l.Host == builtin.Host })
	switch {
	case o.builtIn.roomRequest != "" || !isTarget:
		return o.builtIn.roomRequest
	case builtin.IsFull(o.packing.Err):
		return o.packing.Next.String()
	}
	for _, r := range o.registries {
		if builtin.IsFull(r.copy.Err) {
			return r.copy.Next.String()
		}
	}
	return ""
}

// startMakingRoom chooses images once after each refusal, and withdraws the choice when md no longer waits.
func (h *reconciler) startMakingRoom(md *v1alpha1.ModelDistribution, o observed) {
	refusal := lastRefusal(o)
	isPaused := md.Spec.Paused && o.builtIn.roomRequest == "" // an upload does not pause
	if refusal == "" || isPaused || !o.deleting.IsZero() || o.idle.wanted || o.idle.sleeps {
		h.rooms.cancelUnwanted(md.UID, func(string) bool { return false })
		h.roomChoice.withdraw(md.UID)
		return
	}
	key := operationKey{md.UID, roomOperation}
	if h.rooms.state(key).Running { // a new input would cancel it
		return
	}
	at := o.builtIn.location
	if i := slices.IndexFunc(o.locations, func(l registries.Location) bool { return l.Host == builtin.Host }); i >= 0 && !o.builtIn.isUpload {
		at = o.locations[i]
	}
	h.rooms.ensureStarted(key, refusal, func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		mayFit, err := h.makeRoom(ctx, md, at)
		if err != nil && ctx.Err() == nil {
			h.cfg.Log.WarnContext(ctx, "cannot make room with unused images", "model", replicaName(md), "error", err)
		}
		return v1alpha1.UploadRoom{Request: refusal, MayFit: mayFit}, err
	})
}

// answerRoomRequest returns status.upload.room.
func answerRoomRequest(b observedBuiltIn) *v1alpha1.UploadRoom {
	answer, _ := b.room.Result.(v1alpha1.UploadRoom)
	switch {
	case b.roomRequest == "":
		return nil
	case answer.Request == b.roomRequest:
		return &answer
	case b.room.Tries >= maxRoomTries:
		return &v1alpha1.UploadRoom{Request: b.roomRequest}
	}
	return nil
}

// makeRoom chooses the images that go for the model whose place is `at`, and tells their objects.
// It reports whether another try of that model may succeed soon.
func (h *reconciler) makeRoom(ctx context.Context, waiter *v1alpha1.ModelDistribution, at registries.Location) (mayFit bool, _ error) {
	if h.roomChoice.servesOther(waiter.UID, time.Now()) {
		return true, nil
	}
	all, err := h.findCandidates(ctx, waiter)
	if err != nil {
		return false, err
	}
	room, err := h.askForRoom(ctx, at, all)
	if err != nil {
		return false, err
	}
	chosen := chooseForRoom(all, room)
	for h.checkSources(ctx, all, chosen) {
		chosen = chooseForRoom(all, room)
	}
	going := firstToGo(all, chosen)
	if err := h.roomChoice.set(ctx, waiter.UID, going); err != nil {
		return false, err
	}
	for _, c := range going {
		if c.retained != nil {
			err = errors.Join(err, h.freeRetained(ctx, c.retained, waiter))
			continue
		}
		if c.worth == lastCopy {
			h.warn(c.md, "UndoImageFreed", "Reconcile", fmt.Sprintf("a model needs room in the built-in registry, so the image of "+
				"the earlier revision %s is freed. Its source cannot give it again now", c.image.Revision))
		}
		h.enqueue(ctrl.Request{NamespacedName: client.ObjectKeyFromObject(c.md)}, 0)
	}
	return len(going) > 0 || room.Lacks == 0, err
}

// findCandidates returns the images of the built-in registry that no Pod needs.
func (h *reconciler) findCandidates(ctx context.Context, waiter *v1alpha1.ModelDistribution) ([]candidate, error) {
	all, err := h.listDistributions(ctx)
	if err != nil {
		return nil, err
	}
	found, err := h.retainedCandidates(ctx, waiter, all)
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
		if c.isEarlier {
			isRefreshed := c.uid == waiter.UID && pendingRefresh(waiter) != ""
			found[i].mayBeLost = isRefreshed || time.Since(c.unusedSince) >= h.cfg.UndoTime
		}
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
		err := h.checkSource(ctx, *c)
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

func (h *reconciler) checkSource(ctx context.Context, c candidate) error {
	if c.retained != nil {
		return h.recheckRetained(ctx, c.retained)
	}
	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	return h.packer.CheckRepackable(ctx, packing.NewTask(c.md, onlyLocation(c.md)), c.image)
}
