package peer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// pollTime is how long the tracker may hold a request for the desired set. It is short, so that a dead
// connection is noticed.
const pollTime = 30 * time.Second

// trackerRetry has the mean pauses after failed requests to the tracker.
var trackerRetry = retry.Policy{Base: 500 * time.Millisecond, Max: 5 * time.Second}

// demand is a model that the node should have.
type demand struct {
	wire.DesiredModel
	// login is set for an image that a Pod names itself (an inline volume). The image is read only if its registry
	// allows this Pod's login, or anonymous users, to pull it.
	login *transfer.Login
	// volume is set together with login. Each inline volume has its own demand: it resolves its tag when it is created,
	// and a Pod must not get an image that only an earlier Pod was allowed to read.
	volume string
	// rule says who must have signed the image. It may be nil. replica is the model's name in the command that signs it.
	rule    *signature.Rule
	replica string
}

// key is the same for demands that share a task.
func (d demand) key() string {
	key := strconv.Quote(d.rule.String()) + d.Name + " " + d.Reference // no name from the tracker can imitate a rule
	if d.login != nil {
		key += " " + d.login.Username + " " + d.login.Password + " " + d.volume
	}
	return key
}

// demands returns the models that the node should have, those with the highest priority first: the desired set,
// Config.Models, and the models of volumes and loans. p.mu is held.
func (p *Peer) demands() []demand {
	var all []demand
	for _, m := range slices.Concat(p.cfg.Models, p.desired) {
		all = append(all, p.demandFor(m))
	}
	for _, d := range p.volumeDemands() {
		if i := slices.IndexFunc(all, func(other demand) bool { return other.Name == d.Name && other.key() == d.key() }); i >= 0 {
			all[i].Priority = room.AwaitedPriority
			continue
		}
		if slices.ContainsFunc(all, func(other demand) bool { return d.Name != "" && other.Name == d.Name }) {
			d.Name = "" // the name belongs to another image now, or to another rule
		}
		all = append(all, d)
	}
	for reference := range p.loans {
		sends := func(d demand) bool { return d.login == nil && d.Reference == reference && !d.rule.Enforced() }
		if !slices.ContainsFunc(all, sends) {
			all = append(all, loanDemand(reference))
		}
	}
	slices.SortStableFunc(all, func(a, b demand) int { return cmp.Compare(b.Priority, a.Priority) })
	return all
}

// volumeDemands returns each demand of the volumes once. Those with a task come first, so that they keep their model's
// name. Those that may be refused come last. p.mu is held.
func (p *Peer) volumeDemands() []demand {
	var running, others, strict []demand
	seen := map[string]bool{} // each of many Pods may select the same hundreds of models
	for _, v := range p.volumes {
		if v.restored && v.Inline() {
			continue // its login is gone, so its image cannot be fetched again
		}
		d := p.demandOf(v)
		switch key := d.key(); {
		case seen[key]:
		case p.tasks[key] != nil:
			running, seen[key] = append(running, d), true
		case d.rule.Enforced():
			strict, seen[key] = append(strict, d), true
		default:
			others, seen[key] = append(others, d), true
		}
	}
	return slices.Concat(running, others, strict)
}

// followDesired asks the tracker for the desired set until ctx ends, and starts and stops tasks when it changes. While
// the tracker does not answer, or has no desired set, nothing changes.
func (p *Peer) followDesired(ctx context.Context, group *errgroup.Group) error {
	client.Follower{
		Ask: func(ctx context.Context, revision string) (wire.DesiredReply, error) {
			set, err := p.cfg.Tracker.Desired(ctx, p.cfg.Name, revision, pollTime)
			if err == nil || errors.Is(err, client.ErrNoDesired) {
				p.transfers.TrackerAnswered()
			}
			return set, err
		},
		Apply: func(set wire.DesiredReply, changed bool) error {
			p.noteDesiredImages(p.verdicts.SetDesired(set.Images))
			if changed {
				if err := p.saved.SaveDesired(set.Models); err != nil {
					p.log.Warn("cannot save the desired set for a restart", "error", err)
				}
				p.setDesired(ctx, group, set.Models)
				p.wantEngineImages(ctx, set.Models, set.PodImages)
				p.unfinished.Want(ctx, slices.DeleteFunc(set.Unfinished, p.needsSignature))
			}
			return nil
		},
		Failed: func(err error, before int) time.Duration {
			p.log.Warn("cannot read the desired set from the tracker", "error", err)
			return retry.Jitter(trackerRetry.Backoff(before))
		},
	}.Run(ctx)
	return ctx.Err()
}

func (p *Peer) setDesired(ctx context.Context, group *errgroup.Group, models []wire.DesiredModel) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.desired = models
	p.updateTasks(ctx, group)
}

// resumeTasks starts the tasks of the desired set that the node has saved in its last run. It removes all other pins of
// that run, such as those for Pods that have ended.
func (p *Peer) resumeTasks(ctx context.Context, group *errgroup.Group) error {
	p.mu.Lock()
	if p.cfg.Tracker != nil {
		var err error
		if p.desired, err = p.saved.Desired(); err != nil {
			p.log.Warn("cannot read the saved desired set: the tracker is asked for it", "error", err)
		}
	}
	p.resuming = true
	p.updateTasks(ctx, group)
	p.resuming = false
	p.wantEngineImages(ctx, p.desired, nil)
	p.mu.Unlock()
	return p.room.UnpinUnwanted()
}

// updateTasks starts and stops tasks, so that there is one for each demand. p.mu is held.
func (p *Peer) updateTasks(ctx context.Context, group *errgroup.Group) {
	wanted := map[string]bool{}
	for _, d := range p.demands() {
		wanted[d.key()] = true
		if t := p.tasks[d.key()]; t != nil {
			t.model.Tier, t.model.Priority = d.Tier, d.Priority // they can change while the model stays
			t.version.want(d.Digest)
			if t.wantImageVolume(d.ImageVolume) {
				t.claim.ForgetCopy()
			}
			continue
		}
		p.startTask(ctx, group, d)
	}
	for key, t := range p.tasks {
		if !wanted[key] {
			p.log.Info("a model is not desired on this node any more", "model", t.model.Name, "reference", t.model.Reference)
			t.unwanted.Store(true) // set before cancel: the task checks it on exit, to unpin its image
			p.ending[t] = true
			t.cancel()
			delete(p.tasks, key)
		}
	}
	p.notifyTaskChanged()
}

// startTask starts a task for d. p.mu is held.
func (p *Peer) startTask(ctx context.Context, group *errgroup.Group, d demand) {
	p.log.Info("a model is desired on this node", "model", d.Name, "reference", d.Reference)
	t := newTask(p, d)
	t.gate.SetHadModel(p.hasModel(d))
	p.tasks[d.key()] = t
	ctx, t.cancel = context.WithCancel(ctx)
	group.Go(func() error {
		defer t.cancel()
		t.run(ctx)
		p.mu.Lock()
		delete(p.ending, t)
		p.mu.Unlock()
		close(t.ended)
		return nil
	})
}

// hasModel reports whether the node has the model of d already: from its last run, or for a task with another name and
// the same reference. p.mu is held.
func (p *Peer) hasModel(d demand) bool {
	if d.login != nil {
		return false
	}
	return p.resuming || slices.ContainsFunc(slices.Collect(maps.Values(p.tasks)), func(t *task) bool {
		return t.model.Reference == d.Reference && t.gate.HadModel()
	})
}

// allTasks returns the tasks in no particular order.
func (p *Peer) allTasks() []*task {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Values(p.tasks))
}

func (p *Peer) wantedReferences() (references []string) {
	for _, t := range p.allTasks() {
		references = append(references, t.model.Reference)
	}
	return references
}
