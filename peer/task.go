package peer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/layers"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/permission"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/peer/transfer"
)

// States of a model on a node, as they are reported.
const (
	StateResolving = "Resolving" // the node reads the image's manifest
	StateFetching  = "Fetching"  // the layers are being fetched
	StateReady     = "Ready"     // all files are available and verified
	StateFailed    = "Failed"    // the model cannot be fetched; the node tries again
)

// retryPolicy pauses for about a second after the first failure, and for about a minute after many.
var retryPolicy = retry.Policy{Tries: retry.Forever, Base: 4 * time.Second / 3, Max: 80 * time.Second}

// task fetches one model and keeps it available.
type task struct {
	peer    *Peer
	model   demand
	log     *slog.Logger
	started time.Time
	cancel  context.CancelFunc // ends run
	ended   chan struct{}      // closed after run

	// All tasks of the Peer share these.
	store     *store.Store
	room      *room.Manager
	transfers *transfer.Manager
	checker   *repair.Checker
	keeper    *memory.Keeper

	gate        *permission.Gate
	claim       *room.Claim
	layers      layers.Set
	imageVolume imagevolume.Volume
	signature   atomic.Pointer[signatureResult] // nil while there is none
	draft       atomic.Pointer[digest.Digest]   // see draftDigest
	isRelinking atomic.Bool

	version  tagVersion
	unwanted atomic.Bool   // the node should not have the model any more
	retryNow chan struct{} // ends the pause after a failed attempt
	checkNow chan struct{} // see repair.Alarm

	mu         sync.Mutex
	state      string
	err        error
	tree       string        // the folder of the model's files; "" if they are not available
	readyAfter time.Duration // from started until the model was ready
	stall      stall
}

func newTask(p *Peer, d demand) *task {
	t := &task{
		peer: p, model: d, started: time.Now(), state: StateResolving, ended: make(chan struct{}),
		store: p.cfg.Store, room: p.room, transfers: p.transfers,
		checker: p.checker, keeper: p.keeper,
		retryNow: make(chan struct{}, 1), checkNow: make(chan struct{}, 1),
		log: p.log.With("model", d.Name, "reference", d.Reference),
	}
	t.imageVolume.Want(d.ImageVolume)
	t.version.want(d.Digest)
	t.gate = permission.NewGate(permission.Config{
		Reference: d.Reference, Login: d.login,
		Registries: &p.cfg.Registries, Neighbours: vouch.Neighbours(p.cfg.Neighbours),
		Store: p.cfg.Store, Saved: p.saved, Verdicts: p.verdicts,
		Retry: retryPolicy, TableRoom: t.tableRoom, VerdictChanged: p.offersChanged, Log: t.log,
	})
	var last *image.Image
	if d.login == nil { // otherwise the registry is asked each time whether the Pod may read the image
		if img, err := p.saved.Image(d.Reference); err == nil {
			last = img
		}
	}
	t.claim = room.NewClaim(last, t.loseModel, t.log)
	return t
}

// loseModel records that the store may remove the model for lack of room.
func (t *task) loseModel() {
	t.gate.SetHadModel(false)
	t.imageVolume.Lose()
}

// run tries to fetch the model until ctx ends.
func (t *task) run(ctx context.Context) {
	for failures := 0; ; failures++ {
		err := t.attempt(ctx)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, errTagMoved) || errors.Is(err, permission.ErrVouched) {
			t.setState(StateResolving, nil)
			failures = 0
			continue
		}
		t.setState(StateFailed, err)
		t.log.Error("cannot fetch the model", "error", err)
		pause := retryPolicy.Pause(failures)
		if mirrorclient.IsAway(err) {
			pause, failures = min(pause, mirrorclient.AwayPause()), min(failures, 1)
		}
		alive := concurrent.Sleep(ctx, pause, t.retryNow)
		if !alive {
			break
		}
		t.setState(StateResolving, err)
	}
	if t.unwanted.Load() {
		t.room.Release(t.claim, t.imageVolume.State().Err)
	}
}

// attempt fetches the model and keeps it available until ctx ends. It returns earlier only with an error: the model
// cannot be fetched, its tag has moved (errTagMoved), or it had to make room for others (nodereport.ErrGivenUp).
func (t *task) attempt(ctx context.Context) error {
	trying, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	end := t.claim.BeginAttempt(stop)
	defer end()
	var following sync.WaitGroup
	following.Go(func() { t.followTag(trying, stop) })
	err := t.fetchModel(trying, stop)
	stop(nil)
	following.Wait()
	switch cause := context.Cause(trying); {
	case ctx.Err() != nil:
		return err
	case errors.Is(cause, errTagMoved):
		return errTagMoved
	case errors.Is(cause, nodereport.ErrGivenUp):
		t.setState(StateFailed, nodereport.ErrGivenUp) // before end: from then on, the store may remove the files
		return nodereport.ErrGivenUp
	}
	return t.room.HandleFault(ctx, t.claim, err)
}

// retry makes a failed task try again at once. It clears the old error, because the cause may have been fixed.
func (t *task) retry() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state != StateFailed {
		return
	}
	t.state, t.err = StateResolving, nil
	concurrent.Wake(t.retryNow)
}

// retryWithRoom makes the task of a claim try again at once, if it has failed for lack of room.
func (p *Peer) retryWithRoom(c *room.Claim) {
	for _, t := range p.allTasks() {
		if t.claim == c && errors.Is(t.failure(), store.ErrNoSpace) {
			t.retry()
		}
	}
}

func (t *task) setState(state string, err error) {
	t.mu.Lock()
	t.state, t.err = state, err
	t.mu.Unlock()
	t.peer.notifyTaskChanged()
}

// failure returns why the last attempt failed. It returns nil during an attempt.
func (t *task) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state != StateFailed {
		return nil
	}
	return t.err
}

// isStuck reports whether the last attempt failed, and the next one has not read the image's manifest yet.
func (t *task) isStuck() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err != nil && (t.state == StateFailed || t.state == StateResolving)
}

// isFetching reports whether the model is being fetched and makes progress.
func (t *task) isFetching() bool {
	t.mu.Lock()
	fetching := t.err == nil && t.gate.Unconfirmed() == nil && t.stall.last.Stuck == "" &&
		(t.state == StateResolving || t.state == StateFetching)
	t.mu.Unlock()
	return fetching && t.layers.Trouble() == nil
}

// availableAt returns the folder of the model's files. It returns "" if they are not available, or may be damaged.
func (t *task) availableAt() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state != StateReady {
		return ""
	}
	return t.tree
}

// currentImage returns the image that the model's reference resolved to, or nil if that is unknown.
func (t *task) currentImage() *image.Image { return t.claim.Image() }
