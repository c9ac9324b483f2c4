package member

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/retry"
	tracker "github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// regionState is what the region's tracker knows about the cluster.
type regionState struct {
	// err is why the tracker does not answer or has rejected the desired set. While err is set, the status fields that
	// come from the tracker keep their values.
	err error
	// settled means that the counts are complete. After its start, the tracker waits for the reports of all nodes.
	settled bool
	// models are the states of models by the names of their ModelReplicas.
	models map[string]wire.ModelStatus
	// problems are the problems of nodes.
	problems map[string][]wire.Problem
	// waits are the downloads for which Pods wait, by node.
	waits map[string][]wire.Wait
	// images are the container images of these Pods, by node.
	images map[string][]wire.ImageProgress
	// delivery is the state of mirrors and peers. It is nil until the tracker has answered.
	delivery *wire.RegionStatus
	// advice is about Pods that wait for a new node, or have missed the nodes with their model.
	advice adviceByModel
	// staleLabels are the nodes that attract Pods which require a model, and lack it.
	staleLabels map[string][]string
	// waitingPods require a node with their model, and have none. It is nil until package scheduling has looked.
	waitingPods map[string][]string
	// requested are the nodes that should fetch a model for these Pods. A draft has an entry once its nodes are chosen.
	requested map[string][]string
	// expected are Pods that wait for such a download. Each has the name of its node, although it is not scheduled.
	expected []corev1.Pod
}

// modelStatus returns the state of a ModelReplica's image. ok is false if the tracker has reported nothing about this
// image.
func (r *regionState) modelStatus(replica *shoalv1alpha1.ModelReplica) (status wire.ModelStatus, ok bool) {
	status = r.models[replica.Name]
	if status.Reference != replica.Spec.Reference {
		return wire.ModelStatus{}, false
	}
	return status, true
}

// regionWatcher follows the region's tracker by long polling, and sends it the desired set.
type regionWatcher struct {
	tracker    *tracker.Client
	log        *slog.Logger
	changes    chan event.GenericEvent // causes a reconciliation
	podChanges chan event.GenericEvent // causes only followPods

	mu      sync.Mutex
	current regionState
	// epoch is that of the last reply. It is "" after an error.
	epoch string
	// sent is the desired set that the tracker has, nil if it may have another one.
	sent *wire.Desired
	// sentDesiredSet ends the pause after an error: a tracker that has just received its desired set can answer.
	sentDesiredSet chan struct{}
	// expectedModels and expectedNodes are the names of the cluster's models and nodes. removed means that one of them
	// has disappeared.
	expectedModels, expectedNodes map[string]bool
	removed                       bool
	// unfinished is the result of UnfinishedClaims.
	unfinished map[client.ObjectKey]string
}

func newRegionWatcher(client *tracker.Client, log *slog.Logger) *regionWatcher {
	w := &regionWatcher{tracker: client, log: log, changes: make(chan event.GenericEvent, 1), sentDesiredSet: make(chan struct{}, 1)}
	w.podChanges = make(chan event.GenericEvent, 1)
	w.current = regionState{
		err: errors.New("it has not answered yet"), models: map[string]wire.ModelStatus{},
		problems: map[string][]wire.Problem{}, waits: map[string][]wire.Wait{},
		images: map[string][]wire.ImageProgress{},
	}
	return w
}

// state returns a copy of the current state.
func (w *regionWatcher) state() regionState {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.current
	s.models, s.problems, s.waits = maps.Clone(s.models), maps.Clone(s.problems), maps.Clone(s.waits)
	s.images = maps.Clone(s.images)
	return s
}

// podProgress returns the part of the state that concerns only the Events of starting Pods.
func (w *regionWatcher) podProgress() (map[string][]wire.Wait, map[string][]wire.ImageProgress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.current.waits), maps.Clone(w.current.images)
}

// CountedModels implements scheduling.Region.
func (w *regionWatcher) CountedModels() (models map[string]wire.ModelStatus, complete bool) {
	s := w.state()
	return s.models, s.err == nil && s.settled
}

// Holders implements scheduling.Region.
func (w *regionWatcher) Holders(ctx context.Context, model string) (wire.Holders, error) {
	return w.tracker.Holders(ctx, model)
}

// SetWaitingPods implements scheduling.Region.
func (w *regionWatcher) SetWaitingPods(byModel map[string][]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current.waitingPods == nil || !maps.EqualFunc(w.current.waitingPods, byModel, slices.Equal) {
		w.current.waitingPods = byModel
		w.notify()
	}
}

// SetStaleLabels implements scheduling.Region.
func (w *regionWatcher) SetStaleLabels(byModel map[string][]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.EqualFunc(w.current.staleLabels, byModel, slices.Equal) {
		w.current.staleLabels = byModel
		w.notify()
	}
}

// RequestDownloads implements scheduling.Region.
func (w *regionWatcher) RequestDownloads(byModel map[string][]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.EqualFunc(w.current.requested, byModel, slices.Equal) {
		w.current.requested = byModel
		w.notify()
	}
}

// sendDesiredSet sends the desired set to the tracker, unless the tracker has the same one.
func (w *regionWatcher) sendDesiredSet(ctx context.Context, set wire.Desired) error {
	w.mu.Lock()
	same := w.sent != nil && equalSets(*w.sent, set)
	if !same {
		w.sent = nil // if the request fails, the tracker may still have received it
	}
	w.mu.Unlock()
	if same {
		return nil
	}
	if err := w.tracker.SetDesired(ctx, set); err != nil && !tracker.IsOverLimit(err) {
		return err
	}
	w.mu.Lock()
	w.sent = &set
	w.mu.Unlock()
	concurrent.Wake(w.sentDesiredSet)
	return nil
}

func equalSets(a, b wire.Desired) bool {
	return maps.EqualFunc(a.PodImages, b.PodImages, slices.Equal) &&
		slices.Equal(a.Registries, b.Registries) &&
		slices.EqualFunc(a.Unfinished, b.Unfinished, wire.DesiredModel.Equal) &&
		slices.EqualFunc(a.Models, b.Models, wire.DesiredModel.Equal)
}

// pausePerModel is how long the watcher waits, per changed model, before it asks the tracker again. Each change leads
// to a write to the API server. While 200 models are being distributed, there would be 400 writes per second without
// the pause, and 70 with it. maxPause keeps other models from waiting long.
const pausePerModel, maxPause = 50 * time.Millisecond, 3 * time.Second

// pauseAfter returns the pause after a reply that is not recorded yet. A reply with everything
// repeats most models, and those cause no write.
func (w *regionWatcher) pauseAfter(reply wire.StatusReply) (pause time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range reply.Models {
		if !reflect.DeepEqual(w.current.models[m.Name], m) {
			pause += pausePerModel
		}
	}
	return min(pause, maxPause)
}

// Start implements manager.Runnable.
func (w *regionWatcher) Start(ctx context.Context) error {
	pauses := retry.Policy{Base: 500 * time.Millisecond, Max: 10 * time.Second}
	var revision int64
	for try := 0; ctx.Err() == nil; {
		revision = w.forgetRemoved(revision)
		reply, err := w.tracker.Status(ctx, revision, wire.MaxWait)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			revision, try = reply.Revision, 0
			pause := w.pauseAfter(reply)
			if w.recordReply(reply) {
				w.notify()
			} else if len(reply.Nodes) > 0 {
				sendEvent(w.podChanges)
			}
			concurrent.Sleep(ctx, pause, nil)
			continue
		}
		revision = 0 // the tracker may forget a node meanwhile, and would not say that its problems have ended
		w.recordError(err)
		w.notify()
		concurrent.Sleep(ctx, pauses.Pause(try), w.sentDesiredSet)
		try++
	}
	return nil
}

// notify causes a reconciliation.
func (w *regionWatcher) notify() { sendEvent(w.changes) }

func sendEvent(to chan<- event.GenericEvent) {
	select {
	case to <- event.GenericEvent{Object: &shoalv1alpha1.ModelReplica{}}:
	default: // an earlier event is still waiting, and has the same effect
	}
}

// recordError records why the tracker did not answer. A tracker that has no desired set is not an error: it was
// restarted, and waits for the set.
func (w *regionWatcher) recordError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.epoch = ""
	if errors.Is(err, tracker.ErrNoDesired) {
		w.tracker.Close() // old connections may lead to the tracker's predecessor, which still runs on a node that was lost
		w.sent, w.current.err, w.current.settled = nil, nil, false
		return
	}
	if tracker.IsNotFound(err) {
		err = errors.New("it is older than this controller: upgrade Shoal in the cluster where the tracker runs")
	}
	if w.current.err == nil {
		w.log.Warn("the region's tracker does not answer", "error", err)
	}
	w.current.err = err
}

// recordReply adds a reply of the tracker to the current state. It reports whether more has changed
// than the result of podProgress.
func (w *regionWatcher) recordReply(reply wire.StatusReply) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := w.current.err != nil || w.current.settled != reply.Settled || len(reply.Models) > 0 ||
		!reflect.DeepEqual(w.current.delivery, reply.Region)
	w.current.err, w.current.settled, w.current.delivery = nil, reply.Settled, reply.Region
	if w.epoch != reply.Epoch { // the reply begins with revision 0, and leaves out nodes without problems
		w.epoch, changed = reply.Epoch, true
		clear(w.current.problems)
		clear(w.current.waits)
		clear(w.current.images)
	}
	for _, m := range reply.Models {
		w.current.models[m.Name] = m
	}
	for _, n := range reply.Nodes {
		changed = changed || !slices.Equal(n.Problems, w.current.problems[n.Node])
		if len(n.Problems) > 0 {
			w.current.problems[n.Node] = n.Problems
		} else {
			delete(w.current.problems, n.Node)
		}
		if len(n.Images) > 0 {
			w.current.images[n.Node] = n.Images
		} else {
			delete(w.current.images, n.Node)
		}
		if len(n.Waits) > 0 {
			w.current.waits[n.Node] = n.Waits
		} else {
			delete(w.current.waits, n.Node)
		}
	}
	return changed
}

// setExpected sets the names of the models and nodes that the cluster has.
func (w *regionWatcher) setExpected(models, nodes map[string]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removed = w.removed || lacksAny(models, w.expectedModels) || lacksAny(nodes, w.expectedNodes)
	w.expectedModels, w.expectedNodes = models, nodes
}

// lacksAny reports whether at least one of the names is not in set.
func lacksAny(set, names map[string]bool) bool {
	for name := range names {
		if !set[name] {
			return true
		}
	}
	return false
}

// forgetRemoved forgets the models and nodes that the cluster no longer has. It returns the revision for the next request.
//
// The tracker only sends what has changed since a revision. If a model is deleted and soon created again, the tracker
// may not have noticed, and would not send its state again. So the revision is 0 after something was forgotten, which
// requests everything.
func (w *regionWatcher) forgetRemoved(revision int64) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.removed {
		return revision
	}
	w.removed = false
	count := func() int {
		return len(w.current.models) + len(w.current.problems) + len(w.current.waits) + len(w.current.images)
	}
	before := count()
	maps.DeleteFunc(w.current.models, func(name string, _ wire.ModelStatus) bool { return !w.expectedModels[name] })
	maps.DeleteFunc(w.current.problems, func(name string, _ []wire.Problem) bool { return !w.expectedNodes[name] })
	maps.DeleteFunc(w.current.waits, func(name string, _ []wire.Wait) bool { return !w.expectedNodes[name] })
	maps.DeleteFunc(w.current.images, func(name string, _ []wire.ImageProgress) bool { return !w.expectedNodes[name] })
	if count() == before {
		return revision
	}
	return 0
}
