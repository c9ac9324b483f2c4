package hub

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

var histories = flag.Int("histories", 4, "how many random histories TestHistories runs")

// TestHistories does at random what teams and sources do, in virtual time. After each reconciliation, it
// compares the registry and the statuses with what the manual promises (historyrules_test.go).
func TestHistories(t *testing.T) {
	for seed := range *histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(uint64(seed), 1))
			registry := newSmallRegistry(t, int64(4+random.IntN(5))*block+block*3/4)
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(newWorld(t, registry), random)
				for range historySteps {
					h.step()
				}
			})
		})
	}
}

const (
	historySteps = 24
	// calmTime is enough for a refusal, a choice of images, and the next try, twice over.
	calmTime = 3 * maxRetryDelay
)

// The first two endpoints have other models under the same names. The third is a mirror of the first.
var historyEndpoints = []string{"https://test.example", "https://prod.example", "https://mirror.example"}

// slot is a model of one namespace. It outlasts its objects.
type slot struct {
	use modeluse.Model
	// isNamed means that Pods name it in an annotation. Otherwise a person applies it as a version.
	isNamed    bool
	key        client.ObjectKey
	repository string
	endpoint   string
	// waitingPods have no volume yet.
	waitingPods int
	promises
}

func (s *slot) replica() string { return s.key.Namespace + "." + s.key.Name }

func (s *slot) imageName() string { return registries.RetainedImageName(s.object()) }

// object returns what a person or the annotation would create.
func (s *slot) object() *v1alpha1.ModelDistribution {
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.key.Namespace, Name: s.key.Name}, Spec: s.use.Spec("hub", s.endpoint),
	}
	if !s.isNamed {
		md.Spec.ModelVersion, md.Spec.DeletionPolicy = "v1", v1alpha1.DeletionRetain
	}
	return md
}

type history struct {
	*world
	random *rand.Rand
	slots  []*slot
	// emphasis multiplies the weights of actions. With the same mix in each history, rare sequences would stay rare.
	emphasis map[string]int
	window
}

func newHistory(w *world, random *rand.Rand) *history {
	h := &history{world: w, random: random, emphasis: map[string]int{}}
	// A bucket's name has the last copies, and the versions take the others' room.
	kinds := []modeluse.Kind{modeluse.S3, modeluse.HuggingFace}
	h.addSlot(modeluse.S3, true)
	h.addSlot(kinds[random.IntN(2)], true)
	h.addSlot(kinds[random.IntN(2)], false)
	h.addSlot(modeluse.S3, false)
	h.addPod(h.slots[0], nil)
	return h
}

func (h *history) addSlot(kind modeluse.Kind, isNamed bool) {
	namespace := fmt.Sprint("team-", len(h.slots))
	s := &slot{use: modeluse.Model{Kind: kind, Name: "acme/" + namespace}, isNamed: isNamed}
	s.key = client.ObjectKey{Namespace: namespace, Name: "m-v1"}
	if isNamed {
		s.key.Name = s.use.ClaimName()
	}
	s.repository = registries.BuiltInLocation(s.object()).Repository
	s.promises = promises{images: map[string]files{}, lastUsed: map[string]time.Time{}}
	h.slots = append(h.slots, s)
	if kind == modeluse.S3 {
		h.origins[originKey(&s.object().Spec.ModelSource)] = &origin{}
		h.publish(h.originOf(s), h.newFiles(false))
		return
	}
	for _, s.endpoint = range historyEndpoints[:2] {
		h.origins[originKey(&s.object().Spec.ModelSource)] = &origin{commits: map[string]files{}}
		h.publish(h.originOf(s), h.newFiles(false))
	}
	s.endpoint = historyEndpoints[0]
	h.origins[historyEndpoints[2]+"/"+s.use.Name] = h.originOf(s)
}

func (h *history) originOf(s *slot) *origin {
	return h.origins[originKey(&s.object().Spec.ModelSource)]
}

// newFiles returns a model of a usual size, or perhaps one that takes all room or more.
func (h *history) newFiles(mayBeLarge bool) files {
	if mayBeLarge && h.random.IntN(3) == 0 {
		return files{h.nextSerial(), int(h.capacity/block) - 2 + h.random.IntN(4)}
	}
	return files{h.nextSerial(), 1 + h.random.IntN(2)}
}

func (h *history) publish(o *origin, f files) {
	o.present, o.revision, o.had = f, h.nextSerial(), append(o.had, f)
	o.changedAt = time.Now()
	if o.commits != nil {
		o.commits[commitName(o.revision)] = f
	}
}

// action is something that may happen to a slot. md is nil if that has no object.
type action struct {
	name   string
	weight int
	can    bool
	do     func()
}

func (h *history) actions(s *slot, md *v1alpha1.ModelDistribution) []action {
	o := h.originOf(s)
	exists, isHub := md != nil && md.DeletionTimestamp.IsZero(), o.commits != nil
	hasPods := len(h.cluster.pods[s.replica()])+s.waitingPods > 0
	hasImage := exists && s.isNamed && (isPacked(md) || md.Status.Recorded != nil)
	canRefresh := hasImage && pendingRefresh(md) == ""
	return []action{
		{"a Pod comes", 8, s.isNamed && (exists || md == nil), func() { h.addPod(s, md) }},
		{"the oldest Pod goes", 6, hasPods, func() { h.removePod(s) }},
		{"its Pods go much later", 3, hasPods, func() { time.Sleep(historyUndoTime); h.removePods(s) }},
		{"it becomes unused", 4, hasImage, func() { h.idle(s, md, v1alpha1.IdleUnused) }},
		{"it becomes unused, and its namespace needs room", 3, hasImage, func() { h.idle(s, md, v1alpha1.IdleRoomNeeded) }},
		{"refresh", 2, canRefresh, func() { h.refresh(s, md, "") }},
		{"new files and a refresh", 8, canRefresh, func() { h.publish(o, h.newFiles(false)); h.refresh(s, md, "") }},
		{"undo", 4, canRefresh && len(md.Status.Earlier) > 0, func() { h.refresh(s, md, v1alpha1.UndoPrefix) }},
		{"apply", 14, !s.isNamed && md == nil, func() { h.apply(s, false) }},
		{"apply with replaceTag", 2, !s.isNamed && md == nil, func() { h.apply(s, true) }},
		{"apply new files with replaceTag", 6, !s.isNamed && md == nil, func() { h.publish(o, h.newFiles(true)); h.apply(s, true) }},
		{"apply with another endpoint", 6, !s.isNamed && md == nil && isHub, func() { h.moveEndpoint(s); h.apply(s, false) }},
		{"edit the endpoint", 3, !s.isNamed && exists && isHub, func() { h.editEndpoint(s, md) }},
		{"delete", 8, !s.isNamed && exists, func() { h.delete(s, md, v1alpha1.DeletionRetain) }},
		{"delete with the policy Delete", 2, exists && !hasPods, func() { h.delete(s, md, v1alpha1.DeletionDelete) }},
		{"delete the retained image", 3, md == nil && s.retained != "", func() { h.deleteImage(s) }},
		{"the source gets new files", 3, true, func() { h.publish(o, h.newFiles(!s.isNamed)) }},
		{"the source gets earlier files again", 2, true, func() { h.publish(o, o.had[h.random.IntN(len(o.had))]) }},
		{"the same files are uploaded, or their history squashed", 3, true, func() { clear(o.commits); h.publish(o, o.present) }},
		{"the source archives a part", 2, !o.isArchived, func() { o.isArchived = true }},
		{"the source gets the part back", 4, o.isArchived, func() { o.isArchived, o.changedAt = false, time.Now() }},
		{"time passes", 3, true, func() { time.Sleep(time.Duration(1+h.random.IntN(4)) * historyUndoTime / 3) }},
		{"the hub restarts", 1, true, func() { h.startHub(h.client) }},
		{"the cluster is lost", 1, s == h.slots[2], h.loseEverything},
	}
}

// step does one thing. It then lets the hub finish, or in one of four cases only begin.
func (h *history) step() {
	s := h.slots[h.random.IntN(len(h.slots))]
	var lots []action
	for _, a := range h.actions(s, h.object(s.key)) {
		if h.emphasis[a.name] == 0 {
			h.emphasis[a.name] = []int{1, 1, 3, 9}[h.random.IntN(4)]
		}
		if a.can {
			lots = append(lots, slices.Repeat([]action{a}, a.weight*h.emphasis[a.name])...)
		}
	}
	chosen, few := lots[h.random.IntN(len(lots))], h.random.IntN(16)
	h.t.Logf("%s %s: %s", time.Now().Format(time.TimeOnly), s.replica(), chosen.name)
	h.window = window{wasCalm: h.isCalm}
	chosen.do()
	if isHasty := few < 4; isHasty {
		for range few * 2 {
			h.reconcile(time.Now().Add(time.Second))
		}
		h.t.Log("  the hub has no time to finish")
		return
	}
	for h.lastChange = time.Now(); h.reconcile(h.lastChange.Add(calmTime)); {
	}
	h.checkCalm()
}

// reconcile runs one reconciliation, mounts the volumes that it has made, and checks the result.
func (h *history) reconcile(by time.Time) bool {
	r, at, ok := h.agenda.next(by)
	if !ok {
		return false
	}
	time.Sleep(time.Until(at))
	s := h.slots[slices.IndexFunc(h.slots, func(s *slot) bool { return s.key == r.NamespacedName })]
	before, after := h.reconcileOnce(r)
	if before != nil && (after == nil || before.Status.Digest != after.Status.Digest) {
		h.retainedImage(s.imageName())
	}
	h.checkStep(s, before, after)
	for _, other := range h.slots { // a retained image goes in the reconciliation of the model that needs its room
		if other != s && other.retained != "" {
			md := h.object(other.key)
			h.checkStep(other, md, md)
		}
	}
	h.mount(s, after)
	return true
}

func (h *history) mount(s *slot, md *v1alpha1.ModelDistribution) {
	r, err := h.cluster.Replica(h.t.Context(), "", s.replica())
	if s.waitingPods == 0 || md == nil || !isReady(md) || err != nil || r.DeletionTimestamp != nil {
		return
	}
	_, image, _ := strings.Cut(r.Spec.Reference, "@")
	h.cluster.pods[s.replica()] = append(h.cluster.pods[s.replica()], slices.Repeat([]string{image}, s.waitingPods)...)
	s.waitingPods = 0
	h.cluster.changed(s.replica())
}

func (h *history) addPod(s *slot, md *v1alpha1.ModelDistribution) {
	s.waitingPods++
	if md == nil {
		h.apply(s, false)
		return
	}
	h.annotate(md, v1alpha1.IdleAnnotation, "")
	h.mount(s, md)
}

func (h *history) removePod(s *slot) {
	pods := h.cluster.pods[s.replica()]
	if len(pods) == 0 {
		s.waitingPods--
		return
	}
	s.lastUsed[pods[0]], h.cluster.pods[s.replica()] = time.Now(), pods[1:]
	h.cluster.changed(s.replica())
}

func (h *history) removePods(s *slot) {
	for len(h.cluster.pods[s.replica()])+s.waitingPods > 0 {
		h.removePod(s)
	}
}

func (h *history) idle(s *slot, md *v1alpha1.ModelDistribution, why string) {
	h.removePods(s)
	h.annotate(md, v1alpha1.IdleAnnotation, why)
}

func (h *history) update(md *v1alpha1.ModelDistribution) {
	must(h.t, h.client.Update(h.t.Context(), md))
	h.enqueue(ctrl.Request{NamespacedName: client.ObjectKeyFromObject(md)}, 0)
}

func (h *history) annotate(md *v1alpha1.ModelDistribution, key, value string) {
	metav1.SetMetaDataAnnotation(&md.ObjectMeta, key, value)
	h.update(md)
}

func (h *history) refresh(s *slot, md *v1alpha1.ModelDistribution, prefix string) {
	s.mayMove = true
	h.annotate(md, v1alpha1.RefreshAnnotation, fmt.Sprint(prefix, h.nextSerial()))
}

func (h *history) apply(s *slot, replacesTag bool) {
	md := s.object()
	md.UID, md.Generation, md.Spec.ReplaceTag = types.UID(fmt.Sprint(h.nextSerial())), 1, replacesTag
	must(h.t, h.client.Create(h.t.Context(), md))
	h.enqueue(ctrl.Request{NamespacedName: s.key}, 0)
}

func (h *history) moveEndpoint(s *slot) {
	at := slices.Index(historyEndpoints, s.endpoint)
	s.endpoint = historyEndpoints[(at+1+h.random.IntN(2))%len(historyEndpoints)]
}

func (h *history) editEndpoint(s *slot, md *v1alpha1.ModelDistribution) {
	h.moveEndpoint(s)
	md.Spec.ModelSource = s.object().Spec.ModelSource
	md.Generation++
	h.update(md)
}

func (h *history) delete(s *slot, md *v1alpha1.ModelDistribution, policy v1alpha1.DeletionPolicy) {
	md.Spec.DeletionPolicy = policy
	h.update(md)
	must(h.t, h.client.Delete(h.t.Context(), md))
}

func (h *history) deleteImage(s *slot) {
	image := h.retainedImage(s.imageName())
	image.Spec.Delete = true
	must(h.t, h.client.Update(h.t.Context(), image))
	s.retained, s.version = "", ""
	left := h.retainedImage(s.imageName())
	if h.checkStep(s, nil, nil); left != nil || len(s.stored) > 0 {
		h.fail(s, "the image is not deleted: %+v", left)
	}
}

func (h *history) loseEverything() {
	h.loseCluster()
	for _, s := range h.slots {
		s.waitingPods, s.isRecorded = 0, false
	}
}
