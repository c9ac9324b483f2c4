package publish

import (
	"cmp"
	"context"
	"iter"
	"os"
	"sync"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
)

// DefaultUploads is the default of UploadConfig.Most.
const DefaultUploads = 32

// UploadConfig says how much of the network uploads may take.
type UploadConfig struct {
	// Most is the number of layers that all transfers together send at once, if that is faster. Each one
	// takes 12 MiB of memory. A transfer always gets one. 0 means DefaultUploads.
	Most int `json:"most,omitempty"`
	// NoBBR keeps the host's congestion control. Otherwise uploads ask the kernel for BBR.
	NoBBR bool `json:"noBBR,omitempty"`
}

// Uploads is a budget that several calls of Pack and Copy can share.
type Uploads struct {
	budget       *upload.Budget
	most, wanted int
	noBBR        bool
	told         sync.Once    // that most is lower
	bytesAhead   atomic.Int64 // see filesAhead
}

// NewUploads returns an unused budget. In a container, it fits the memory limit.
func NewUploads(cfg UploadConfig) *Uploads {
	if cfg.Most <= 0 {
		cfg.Most = DefaultUploads
	}
	most := min(cfg.Most, upload.MostInMemory(os.DirFS("/sys/fs/cgroup")))
	return &Uploads{budget: upload.NewBudget(most), most: most, wanted: cfg.Most, noBBR: cfg.NoBBR}
}

// Most returns how many layers fit the budget.
func (u *Uploads) Most() int { return u.most }

// orOwn returns u, or the defaults for one transfer if u is nil.
func (u *Uploads) orOwn() *Uploads {
	if u == nil {
		return NewUploads(UploadConfig{})
	}
	return u
}

// setUploads applies the fields of PackConfig or CopyConfig with these names.
func (d *destination) setUploads(uploads *Uploads, parallel int, inTurns bool) {
	uploads = uploads.orOwn()
	d.uploader.Turns = upload.NewTurns(uploads.budget, parallel, inTurns)
	if parallel <= 0 && uploads.most < uploads.wanted {
		uploads.told.Do(func() {
			d.log.Info("the container's memory limit allows fewer uploads at once", "uploads", uploads.most)
		})
	}
	if uploads.noBBR {
		d.uploader.AvoidBBR()
	}
}

// sendJob makes sure that the registry has one part of an image.
type sendJob func(context.Context) error

// sendEach runs the jobs, as many at once as there should be uploads. It stops at the first error.
// With each job comes the number of those that have not begun, including itself.
func (d *destination) sendEach(ctx context.Context, jobs iter.Seq2[sendJob, int]) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	repo, isRepository := d.Registry.(*registry.Repository)
	if isRepository {
		stop := repo.OnThrottle(d.uploader.Turns.Throttle)
		defer stop()
	}
	var group sync.WaitGroup
	var first sync.Once
	var failed error
	for job, waiting := range jobs {
		if isRepository {
			d.uploader.Turns.NoteDistance(repo.Distance())
		}
		leave, err := d.uploader.Turns.Enter(ctx, waiting)
		if err != nil {
			break
		}
		group.Go(func() {
			defer leave() // after a failure has ended ctx, so that no further job begins
			if err := job(ctx); err != nil {
				first.Do(func() { failed = err })
				fail(err)
			}
		})
	}
	group.Wait()
	return cmp.Or(failed, ctx.Err())
}
