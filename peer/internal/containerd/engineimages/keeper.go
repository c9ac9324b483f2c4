// Package engineimages brings container images to a node before its kubelet asks for them. Package
// peer names the images, and reports their progress.
//
// The kubelet lets every Pod run an image that somebody else has put into containerd. So containerd
// gets only what it can pull without a login. The layers of a private image stay in the store,
// where package pullthrough serves them to a pull that the registry has allowed.
package engineimages

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Runtime is the node's containerd. See snapshots.Client.
type Runtime interface {
	HasImage(ctx context.Context, reference string) (bool, error)
	HasBlob(ctx context.Context, d digest.Digest) bool
	PullAnonymously(ctx context.Context, reference string) error
	ImageFolder(ctx context.Context) (string, error)
}

// Source is the way from the region's mirrors into the store. See Mirrors.
type Source interface {
	Find(ctx context.Context, reference string) Found
	Fill(ctx context.Context, image Found, awaited func() bool) (Held, error)
}

// Config holds the dependencies of a Keeper.
type Config struct {
	// Runtime is nil if the peer has no socket of containerd.
	Runtime Runtime
	Source  Source
	// PullsThrough reports whether containerd asks the peer for the images of a registry.
	PullsThrough func(host string) bool
	// Missing is room.Manager.MissingForImage.
	Missing func(folder string, layers []store.Spec, pulled int64) (int64, error)
	// Changed is called when the result of Progress changes.
	Changed func()
	Log     *slog.Logger
}

// Keeper fetches images, and checks that they stay. It is safe for concurrent use.
type Keeper struct {
	cfg Config
	// Pods have slots of their own, so that they never wait for a preload.
	podSlots, preloadSlots chan struct{}
	running                sync.WaitGroup

	pulling atomic.Int64 // the known bytes of all running pulls

	mu   sync.Mutex
	jobs []*job
}

// job is one wanted image.
type job struct {
	reference string
	cancel    context.CancelFunc
	awaited   atomic.Bool   // by a Pod
	wake      chan struct{} // a Pod has begun to wait
	progress  atomic.Pointer[wire.ImageProgress]
	use       atomic.Pointer[diskUse]
}

// diskUse is an attempt that fills the disk, or holds `bytes` of the store.
type diskUse struct {
	bytes int64
	stop  context.CancelCauseFunc
	ended chan struct{}
}

// New returns a Keeper without images.
func New(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, podSlots: make(chan struct{}, 2), preloadSlots: make(chan struct{}, 1)}
}

// Want replaces the wanted images. The work on them ends with ctx.
func (k *Keeper) Want(ctx context.Context, awaited, preloaded []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.jobs
	k.jobs = nil
	for n, reference := range slices.Concat(awaited, preloaded) {
		same := func(j *job) bool { return j.reference == reference }
		if len(k.jobs) == wire.MaxImages || slices.ContainsFunc(k.jobs, same) {
			continue
		}
		isAwaited, i := n < len(awaited), slices.IndexFunc(before, same)
		if i < 0 {
			k.jobs = append(k.jobs, k.startJob(ctx, reference, isAwaited))
			continue
		}
		j := before[i]
		k.jobs = append(k.jobs, j)
		if !j.awaited.Swap(isAwaited) && isAwaited && len(j.wake) == 0 {
			j.wake <- struct{}{}
		}
	}
	for _, j := range before {
		if !slices.Contains(k.jobs, j) {
			j.cancel()
		}
	}
}

func (k *Keeper) startJob(ctx context.Context, reference string, awaited bool) *job {
	j := &job{reference: reference, wake: make(chan struct{}, 1)}
	j.awaited.Store(awaited)
	j.progress.Store(&wire.ImageProgress{Reference: reference, State: wire.ImageQueued})
	ctx, j.cancel = context.WithCancel(ctx)
	k.running.Go(func() { k.keep(ctx, j) })
	return j
}

// Wait returns when all work has ended.
func (k *Keeper) Wait() { k.running.Wait() }

func (k *Keeper) allJobs() []*job {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.jobs
}

// Progress returns the state of each wanted image.
func (k *Keeper) Progress() (all []wire.ImageProgress) {
	for _, j := range k.allJobs() {
		all = append(all, *j.progress.Load())
	}
	return all
}

// GiveUp ends all downloads, and lets the store remove all layers. It does nothing if these have
// less than atLeast bytes.
func (k *Keeper) GiveUp(atLeast int64) {
	var uses []*diskUse
	for _, j := range k.allJobs() {
		if use := j.use.Load(); use != nil {
			uses, atLeast = append(uses, use), atLeast-use.bytes
		}
	}
	if atLeast > 0 {
		return
	}
	for _, use := range uses {
		use.stop(errDiskFull)
		<-use.ended
	}
}

// keep repeats attempts until ctx ends. The pauses after a removal grow quickly, so that the node
// does not fight with the kubelet's collection of images.
func (k *Keeper) keep(ctx context.Context, j *job) {
	afterFailure := retry.Policy{Base: 2 * time.Second, Max: 5 * time.Minute}
	failures, afterRemoval := 0, time.Minute
	for {
		err := k.attempt(ctx, j)
		var pause time.Duration
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			continue
		case errors.Is(err, errCollected), errors.Is(err, errDiskFull):
			pause, afterRemoval = afterRemoval, min(8*afterRemoval, 24*time.Hour)
			at := time.Now().Add(pause).UTC().Format("Jan 2 15:04 UTC")
			err = fmt.Errorf("%w. The next try is at %s, or when a Pod waits for it", err, at)
		default:
			pause = retry.Jitter(afterFailure.Backoff(failures))
			failures++
		}
		k.setState(j, wire.ImageFailed, err)
		j.sleep(ctx, pause)
	}
}

// sleep returns early if a Pod begins to wait. It reports whether ctx is still alive.
func (j *job) sleep(ctx context.Context, pause time.Duration) bool {
	return concurrent.Sleep(ctx, pause, j.wake)
}

func (k *Keeper) setState(j *job, state wire.ImageState, cause error) {
	now := wire.ImageProgress{Reference: j.reference, State: state, Needs: problem.NeedsOf(cause)}
	if cause != nil {
		message := registry.HideQueries(cause.Error())
		now.Message = message[:min(len(message), wire.MaxImageMessage)]
	}
	if *j.progress.Swap(&now) != now {
		k.cfg.Log.Info("a container image has a new state",
			"reference", j.reference, "state", state, "cause", now.Message)
		k.cfg.Changed()
	}
}

// takeSlot waits until the job may download. release may be called more than once.
func (k *Keeper) takeSlot(ctx context.Context, j *job) (release func(), err error) {
	for {
		slots := k.preloadSlots
		if j.awaited.Load() {
			slots = k.podSlots
		}
		select {
		case slots <- struct{}{}:
			return sync.OnceFunc(func() { <-slots }), nil
		case <-j.wake:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
