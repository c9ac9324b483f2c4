package hub

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// operations runs long tasks for objects, such as packing a model, in the background. Each reconciliation calls
// ensureStarted for every operation that it wants, and cancelUnwanted for the rest.
//
// At most one run of an operation is active. A failed operation is tried again after a delay, and a successful one after
// recheck, to find out whether its result still holds.
type operations struct {
	slots   [lanes]chan struct{} // limit the active runs
	recheck time.Duration        // how long a success is valid
	retries retry.Policy         // the delays after failures
	changed func(uid types.UID)  // is called when a run has ended, or has news for clusters

	mu      sync.Mutex
	ctx     context.Context                     // of all runs
	byUID   map[types.UID]map[string]*operation // and by name
	running sync.WaitGroup
}

// operationKey identifies an operation: the object, and a name such as "pack".
type operationKey struct {
	uid  types.UID
	name string
}

// operationFunc does the work of an operation. It may call report from several goroutines.
type operationFunc func(ctx context.Context, report func(packing.Progress)) (result any, err error)

// operationState is a snapshot of an operation. The zero value means that it never ran.
type operationState struct {
	// Running is true while a run is active or waits for a slot. Active is true once it has the slot.
	Running, Active bool
	// Queue describes the queue in which it waits for that, or is "".
	Queue string
	// Succeeded means that the last complete run was successful. Result is what the last successful run returned.
	Succeeded bool
	Result    any
	// Err is the error of the last complete run, Tries the number of failures in a row.
	Err   error
	Tries int
	// Next is when the operation may run again.
	Next     time.Time
	Progress packing.Progress
	// Listed is when the run has first reported its size. Failed is when the last run with an error has ended.
	Listed, Failed time.Time
	// Yielding means that the run pauses for more urgent work (overlap.go).
	Yielding bool
}

// operation is the current state of an operation.
type operation struct {
	operationState
	// input identifies the task of the last run. A different input means a new task, which starts without a delay.
	input   string
	cancel  context.CancelFunc
	endedAt time.Time // of the last successful run
	// meter measures the transfers of the last run, unless a Job makes them.
	meter *flowmeter.Meter
	// pause is that of the last run's source. wrongFiles counts the runs in a row that a checksum has ended.
	pause      *remote.LastPause
	wrongFiles int
	// lane is set by setLane.
	lane        lane
	laneChanged chan struct{}
	// postponed means that a reconciliation wanted another run before Next.
	postponed bool
	// yields is set by setYields. yieldsUntil is zero until the operation first has to wait.
	yields      bool
	yieldsUntil time.Time
}

const (
	// minRetryDelay is the delay after the first failure. It doubles with each further failure up to maxRetryDelay: 1
	// s, 2 s, 4 s, ..., 1 min. Each delay is shortened by a random jitter of up to 50 %, so that operations do not
	// retry in lockstep.
	minRetryDelay, maxRetryDelay = time.Second, time.Minute
	// maxResendDelay replaces maxRetryDelay if a registry keeps a damaged blob although it was sent
	// again. Each try sends gigabytes, and none helps until a person has deleted the blob.
	maxResendDelay = 30 * time.Minute
	// wrongFileDelay follows a file with a wrong checksum, and doubles twice each time up to maxWrongFileDelay: 30 s, 2 min,
	// 8 min, ... Each try may read gigabytes, and model hubs limit the bytes of an account.
	wrongFileDelay, maxWrongFileDelay = 30 * time.Second, 12 * time.Hour
	// rateInterval is the interval over which Progress.PerSecond is measured.
	rateInterval = 5 * time.Second
)

// newOperations returns operations that run until ctx ends. parallel limits the active runs of each lane.
func newOperations(ctx context.Context, parallel int, recheck time.Duration, changed func(types.UID)) *operations {
	o := &operations{
		changed: changed, recheck: recheck, ctx: ctx,
		byUID: map[types.UID]map[string]*operation{}, retries: retry.Policy{Base: minRetryDelay, Max: maxRetryDelay},
	}
	for l := range o.slots {
		o.slots[l] = make(chan struct{}, parallel)
	}
	return o
}

// wait waits for all runs to end, after the context of newOperations has ended.
func (o *operations) wait() { o.running.Wait() }

// ensureLocked returns an operation, and adds it if it is new. The caller holds mu.
func (o *operations) ensureLocked(key operationKey) *operation {
	if o.byUID[key.uid] == nil {
		o.byUID[key.uid] = map[string]*operation{}
	}
	if o.byUID[key.uid][key.name] == nil {
		o.byUID[key.uid][key.name] = &operation{pause: new(remote.LastPause), laneChanged: make(chan struct{}, 1)}
	}
	return o.byUID[key.uid][key.name]
}

// ensureStarted starts an operation, unless it is running, is waiting for its next try, or has succeeded recently. If
// the input has changed, the operation starts at once. A run with the old input is canceled first; its end causes the
// reconciliation that starts the new one.
func (o *operations) ensureStarted(key operationKey, input string, work operationFunc) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	op := o.ensureLocked(key)
	if op.Running && op.input != input {
		op.cancel()
	}
	op.postponed = !op.Running && op.input == input && now.Before(op.Next)
	if op.Running || op.postponed || o.ctx.Err() != nil {
		return
	}
	if op.input != input {
		op.Succeeded, op.Err, op.Tries, op.Result, op.wrongFiles = false, nil, 0, nil, 0
	}
	op.meter, op.pause = new(flowmeter.Meter), new(remote.LastPause)
	ctx, cancel := context.WithCancel(o.ctx)
	op.input, op.cancel, op.Running, op.Progress = input, cancel, true, packing.Progress{}
	o.running.Go(func() { o.run(ctx, key, op, work) })
}

// gauges are what a run gives to its tasks, so that state shows their Flow and Pause.
type gauges struct {
	meter  *flowmeter.Meter
	paused remote.PauseFunc
}

// gaugesOf returns those of an operation's active run. Only that run may call it.
func (o *operations) gaugesOf(key operationKey) gauges {
	o.mu.Lock()
	defer o.mu.Unlock()
	op := o.byUID[key.uid][key.name]
	return gauges{op.meter, op.pause.Note}
}

// addTo returns t with the gauges.
func (g gauges) addTo(t packing.Task) packing.Task {
	t.Meter, t.Paused = g.meter, g.paused
	return t
}

func (o *operations) run(ctx context.Context, key operationKey, op *operation, work operationFunc) {
	defer op.cancel()
	var result any
	leave, err := o.enter(ctx, op)
	if err == nil {
		o.mu.Lock()
		op.Active, op.Queue = true, ""
		o.mu.Unlock()
		result, err = work(ctx, o.progressRecorder(key.uid, op))
		leave()
	}
	o.mu.Lock()
	op.Running, op.Active, op.Queue, op.Yielding, op.yieldsUntil = false, false, "", false, time.Time{}
	switch {
	case ctx.Err() != nil: // canceled: the result does not count
		op.Next = time.Time{}
	case err != nil:
		op.Succeeded, op.Err, op.Failed = false, err, time.Now()
		op.Next = time.Now().Add(o.pauseAfter(err, op.Tries, op.wrongFiles))
		if op.Tries++; packing.IsWrongAtSource(err) {
			op.wrongFiles++
		}
	default:
		op.Succeeded, op.Err, op.Tries, op.Result, op.wrongFiles = true, nil, 0, result, 0
		op.endedAt = time.Now()
		op.Next = op.endedAt.Add(o.recheck)
	}
	o.mu.Unlock()
	o.changed(key.uid)
}

func (o *operations) pauseAfter(err error, tries, wrongFiles int) time.Duration {
	if packing.IsWrongAtSource(err) {
		return retry.Policy{Base: wrongFileDelay, Max: maxWrongFileDelay}.Pause(2 * wrongFiles)
	}
	policy := o.retries
	if errors.Is(err, registry.ErrDamaged) {
		policy.Max = maxResendDelay
	}
	return policy.Pause(tries)
}

// progressRecorder returns the function by which a run reports its progress. That function adds the rate, and keeps the
// previous revision if a report has none.
func (o *operations) progressRecorder(uid types.UID, op *operation) func(packing.Progress) {
	var since time.Time
	var from, rate int64
	var measured bool // over a whole rateInterval
	return func(p packing.Progress) {
		now := time.Now()
		o.mu.Lock()
		switch {
		case since.IsZero():
			since, from = now, p.Done
		case now.Sub(since) >= rateInterval:
			rate = int64(float64(p.Done-from) / now.Sub(since).Seconds())
			since, from, measured = now, p.Done, true
		case (!measured || rate == 0) && now.After(since):
			rate = int64(float64(p.Done-from) / now.Sub(since).Seconds())
		}
		if p.Revision == "" {
			p.Revision = op.Progress.Revision
		}
		p.PerSecond = rate
		isListed := p.Total > 0 && op.Progress.Total == 0
		if isListed {
			op.Listed = now
		}
		isNews := p.Table != op.Progress.Table || isListed
		op.Progress = p
		o.mu.Unlock()
		if isNews {
			o.changed(uid)
		}
	}
}

// expire lets an operation run again at once if its last success was before t.
func (o *operations) expire(key operationKey, t time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if op := o.byUID[key.uid][key.name]; op != nil && op.Succeeded && op.endedAt.Before(t) {
		op.Next = time.Time{}
	}
}

// retryNow ends the delay of an operation whose last failure was before t.
func (o *operations) retryNow(key operationKey, t time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if op := o.byUID[key.uid][key.name]; op != nil && op.Err != nil && op.Failed.Before(t) {
		op.Next = time.Time{}
	}
}

// hurry lets a successful operation run again at most pause after its end.
func (o *operations) hurry(key operationKey, pause time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if op := o.byUID[key.uid][key.name]; op != nil && op.Succeeded && op.Next.Sub(op.endedAt) > pause {
		op.Next = op.endedAt.Add(pause)
	}
}

// state returns the state of an operation.
func (o *operations) state(key operationKey) operationState {
	o.mu.Lock()
	defer o.mu.Unlock()
	op := o.byUID[key.uid][key.name]
	if op == nil {
		return operationState{}
	}
	s := op.operationState
	s.Progress.Flow = cmp.Or(s.Progress.Flow, op.meter.Flow())
	s.Progress.Pause = cmp.Or(s.Progress.Pause, op.pause.Describe(time.Now()))
	if !s.Running {
		s.Progress.PerSecond, s.Progress.Flow, s.Progress.Pause = 0, flowmeter.Flow{}, ""
	}
	return s
}

// cancelUnwanted cancels the operations of an object that are no longer wanted. It forgets them when they have ended.
func (o *operations) cancelUnwanted(uid types.UID, wanted func(name string) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name, op := range o.byUID[uid] {
		if wanted(name) {
			continue
		}
		if op.Running {
			op.cancel()
			continue // a later reconciliation removes the entry once the run has ended
		}
		delete(o.byUID[uid], name)
	}
	if len(o.byUID[uid]) == 0 {
		delete(o.byUID, uid)
	}
}

// isRunning reports whether an operation of the object is running.
func (o *operations) isRunning(uid types.UID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, op := range o.byUID[uid] {
		if op.Running {
			return true
		}
	}
	return false
}

// nextRetry returns the first time after t at which a failed or postponed operation of the object may run again, or the zero time.
func (o *operations) nextRetry(uid types.UID, t time.Time) (next time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, op := range o.byUID[uid] {
		if (op.Err != nil || op.postponed) && op.Next.After(t) && (next.IsZero() || op.Next.Before(next)) {
			next = op.Next
		}
	}
	return next
}
