package member

import (
	"context"
	"reflect"
	"time"

	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/shoal-project/shoal/tracker/wire"
)

// podsChanged is the name of the request after a change of a starting Pod.
const podsChanged = "pods"

// burstPasses is how many passes need no pause after a quiet time. A new model needs about that many.
const burstPasses = 8

// lastPass is what reconcileAll leaves for followPods.
type lastPass struct {
	objects             *clusterObjects
	region              *regionState
	set                 wire.Desired
	obstacles, unserved map[string][]obstacle
}

// Reconcile implements reconcile.Reconciler. While events keep coming, it pauses between the passes
// for a request: for 0.1 s in a small cluster, and for up to 1 s in a large one.
func (m *reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	o, wait := m.last.objects, time.Until(m.nextPass[request])
	switch {
	case o == nil && request.Name == podsChanged: // the first pass will see the Pods
		return ctrl.Result{}, nil
	case o == nil:
		return m.reconcileAll(ctx)
	case wait > 0:
		return ctrl.Result{RequeueAfter: wait}, nil
	}
	size := time.Duration(len(o.nodes) + len(o.replicas) + len(o.starting))
	pause := min(100*time.Millisecond+size*200*time.Microsecond, time.Second)
	m.nextPass[request] = time.Now().Add(max(wait, -burstPasses*pause) + pause)
	if request.Name == podsChanged {
		return m.followPods(ctx)
	}
	return m.reconcileAll(ctx)
}

// followPods requests the images of starting Pods, and records their Events. It reads no other
// objects, and asks for reconcileAll only if a status has to change.
func (m *reconciler) followPods(ctx context.Context) (result ctrl.Result, err error) {
	last, o, now := &m.last, m.last.objects, time.Now()
	if o.starting, err = listPods(ctx, m.starting); err != nil {
		return result, err
	}
	postponed := m.podImages.update(o, now)
	var unsent error // reconcileAll tries again, and reports it
	if last.region.err == nil && m.podImages.changed.Equal(now) {
		last.set.PodImages = m.podImages.byNode
		unsent = m.region.sendDesiredSet(ctx, last.set)
	}
	unserved, isEarly := unservedByPeers(o, now)
	if unsent != nil || !reflect.DeepEqual(unserved, last.unserved) {
		m.region.notify()
	}
	last.region.waits, o.imageProgress = m.region.podProgress()
	untold := m.podEvents.recordWaiting(o, last.obstacles, last.region.waits)
	if postponed || untold || isEarly {
		result.RequeueAfter = time.Second
	}
	return result, nil
}
