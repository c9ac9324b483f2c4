// Package permission answers one question for package peer: may this node have the image? The rule is the pure
// function decide. A Gate collects the facts for it, and saves the result.
//
// Bytes on the disk or on other nodes give no right to an image. Its own repository has to confirm each
// layer. While no registry answers, a neighbour may vouch for it, but the registry has the last word.
package permission

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Config says which reference a Gate guards, and whom it asks.
type Config struct {
	Reference string
	// Login is that of the Pod, for an inline volume. Nothing is saved then, because each answer concerns only this
	// Pod. It is nil for a model of the cluster.
	Login *transfer.Login

	Registries *transfer.Registries
	Neighbours vouch.Neighbours
	Store      *store.Store
	Saved      state.Folder
	Verdicts   *state.Verdicts
	// Retry has the pauses while no registry answers. Its Tries is ignored.
	Retry retry.Policy
	// TableRoom returns the maximum size of the image's file table. See image.TableRoom.
	TableRoom func() int64
	// VerdictChanged is called after a verdict was recorded.
	VerdictChanged func()
	Log            *slog.Logger
}

// Gate decides whether the node may have the image of one reference. Each attempt to fetch the image calls
// Resolve and Begin. It then calls AwaitConfirmation if IsVouched, and ConfirmDuring otherwise.
type Gate struct {
	cfg   Config
	asker vouch.Asker

	hadModel   atomic.Bool
	unanswered atomic.Bool // no registry answered when this attempt began
	vouched    atomic.Bool

	mu          sync.Mutex
	unconfirmed error
}

// NewGate returns a Gate that has asked nobody yet.
func NewGate(cfg Config) *Gate {
	cfg.Retry.Tries = retry.Forever // a loop that gave up would pass for a confirmation
	g := &Gate{cfg: cfg}
	g.asker = vouch.Asker{Neighbours: cfg.Neighbours, Reference: cfg.Reference, Digest: g.pinnedDigest()}
	return g
}

// HadModel reports whether the node has the model of this reference, or had it in its last run. It is never true
// for an inline volume.
func (g *Gate) HadModel() bool { return g.hadModel.Load() }

// SetHadModel records that the node has got the model, or has lost it.
func (g *Gate) SetHadModel(had bool) { g.hadModel.Store(had && g.cfg.Login == nil) }

// Begin is called before the node makes room for img. It returns an error if the image only claims to be large.
func (g *Gate) Begin(ctx context.Context, repos transfer.Repositories, img *image.Image) error {
	g.vouched.Store(g.hasVoucher(img))
	return g.confirmSizes(ctx, repos, img)
}

// IsVouched reports whether the attempt relies on the word of a neighbour.
func (g *Gate) IsVouched() bool { return g.vouched.Load() }

// Unconfirmed returns why the image's repository has not confirmed its layers yet, or nil.
func (g *Gate) Unconfirmed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.unconfirmed
}

func (g *Gate) setUnconfirmed(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.vouched.Load() { // otherwise the model does not wait for the confirmation
		g.unconfirmed = err
	}
}

// pinnedDigest returns the digest in the reference of a model of the cluster. It returns "" if neighbours cannot vouch
// for the image: only a registry knows what a tag names, and what a Pod's own login may read.
func (g *Gate) pinnedDigest() digest.Digest {
	if g.cfg.Login != nil {
		return ""
	}
	_, d, _ := strings.Cut(g.cfg.Reference, "@")
	return digest.Digest(d)
}
