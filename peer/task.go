package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/pullapi/mirrorclient"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/access"
	"github.com/shoal-project/shoal/peer/internal/advice"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/store"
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

// pinOwner is the owner of pins in the store for models that the node should have.
const pinOwner = "desired"

// task fetches one model and keeps it available.
type task struct {
	peer    *Peer
	model   demand
	log     *slog.Logger
	started time.Time
	cancel  context.CancelFunc // ends run
	ended   chan struct{}      // closed after run

	gate *access.Gate

	unwanted  atomic.Bool   // the node should not have the model any more
	noRoom    atomic.Bool   // the disk has no room for the model, so nothing of it is pinned
	copyBytes atomic.Int64  // the size of containerd's second copy, if it is on the store's disk
	retryNow  chan struct{} // ends the pause after a failed attempt
	checkNow  chan struct{} // see requestCheck

	mu           sync.Mutex
	stopAttempt  context.CancelCauseFunc
	attemptEnded chan struct{}
	state        string
	err          error
	image        *image.Image      // the image that the reference last resolved to; nil if unknown
	layers       []*transfer.Layer // the open layers
	tree         string            // the folder of the model's files; "" if they are not available
	readyAfter   time.Duration     // from started until the model was ready
	imageVolume  imageVolume
	stall        stall
}

func newTask(p *Peer, d demand) *task {
	t := &task{
		peer: p, model: d, started: time.Now(), state: StateResolving, ended: make(chan struct{}),
		retryNow: make(chan struct{}, 1), checkNow: make(chan struct{}, 1),
		log: p.log.With("model", d.Name, "reference", d.Reference), imageVolume: imageVolume{wanted: d.ImageVolume},
	}
	t.gate = access.NewGate(access.Config{
		Reference: d.Reference, Login: d.login,
		Registries: &p.cfg.Registries, Neighbours: vouch.Neighbours(p.cfg.Neighbours),
		Store: p.cfg.Store, Saved: p.saved, Verdicts: p.verdicts,
		Retry: retryPolicy, TableRoom: t.tableRoom, VerdictChanged: p.offersChanged, Log: t.log,
	})
	if d.login != nil {
		return t // the registry is asked each time whether the Pod may read the image
	}
	if img, err := p.saved.Image(d.Reference); err == nil {
		t.image = img // its pin from the last run stays
	}
	return t
}

// run tries to fetch the model until ctx ends.
func (t *task) run(ctx context.Context) {
	for failures := 0; ; failures++ {
		err := t.attempt(ctx)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, errTagMoved) || errors.Is(err, access.ErrVouched) {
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
		if !t.pauseOrRetry(ctx, pause) {
			break
		}
		t.setState(StateResolving, err)
	}
	if t.unwanted.Load() {
		t.noteLeaving()
		if err := t.unpin(); err != nil {
			t.log.Warn("cannot save that a model may be removed", "error", err) // the pin is gone until the next restart
		}
	}
}

// attempt fetches the model and keeps it available until ctx ends. It returns earlier only with an error: the model
// cannot be fetched, its tag has moved (errTagMoved), or it had to make room for others (advice.ErrGivenUp).
func (t *task) attempt(ctx context.Context) error {
	trying, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	ended := make(chan struct{})
	defer close(ended)
	t.mu.Lock()
	t.stopAttempt, t.attemptEnded = stop, ended
	t.mu.Unlock()
	var following sync.WaitGroup
	following.Go(func() { t.followTag(trying, stop) })
	err := t.fetchModel(trying)
	stop(nil)
	following.Wait()
	switch cause := context.Cause(trying); {
	case ctx.Err() != nil:
		return err
	case errors.Is(cause, errTagMoved):
		return errTagMoved
	case errors.Is(cause, advice.ErrGivenUp):
		t.setState(StateFailed, advice.ErrGivenUp) // before ended is closed: from then on, the store may remove the files
		return advice.ErrGivenUp
	}
	return t.handleFault(ctx, err)
}

// handleFault adds advice to an error that concerns only this node. If the disk is full, it also unpins the model, so
// that the store may remove the model's data.
func (t *task) handleFault(ctx context.Context, err error) error {
	if errors.Is(err, store.ErrNoSpace) {
		t.unpinForRoom()
		if refusal, ok := errors.AsType[advice.NoRoomError](err); ok {
			return t.peer.withUnusedImages(ctx, refusal)
		}
		t.noteRemoval()
		return fmt.Errorf("the disk of this node is full (%s): %w", advice.OtherDisk, err)
	}
	if advice.IsNodeFault(err) {
		return fmt.Errorf("the disk of this node fails: repair it, or choose other nodes: %w", err)
	}
	return err
}

// pauseOrRetry waits for d, or until retry is called. It reports whether ctx is still valid.
func (t *task) pauseOrRetry(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.retryNow:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// retry makes a failed task try again at once. It clears the old error, because the cause may have been fixed.
func (t *task) retry() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state != StateFailed {
		return
	}
	t.state, t.err = StateResolving, nil
	select {
	case t.retryNow <- struct{}{}:
	default:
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
	for _, layer := range t.openLayers() {
		fetching = fetching && layer.Trouble() == nil
	}
	return fetching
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
func (t *task) currentImage() *image.Image {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.image
}

// pin keeps img in the store, and removes the pin of the image that the reference named before.
func (t *task) pin(img *image.Image) error {
	t.peer.pinning.Lock()
	defer t.peer.pinning.Unlock()
	if err := t.peer.cfg.Store.Pin(img.Manifest(), pinOwner); err != nil {
		return err
	}
	t.mu.Lock()
	before := t.image
	t.image = img
	t.mu.Unlock()
	if before == nil || before.Manifest() == img.Manifest() {
		return nil
	}
	return t.peer.unpinImage(before.Manifest())
}

func (t *task) unpin() error {
	t.peer.pinning.Lock()
	defer t.peer.pinning.Unlock()
	if img := t.currentImage(); img != nil {
		return t.peer.unpinImage(img.Manifest())
	}
	return nil
}
