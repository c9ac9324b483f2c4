package peer

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file starts and ends the volumes that select models by their labels. selected.go fills their folders.

// trackerPatience is how long a Pod waits for the tracker's first answer. That covers a restart of the tracker.
const trackerPatience = 15 * time.Second

// selector keeps the folder of one volume up to date.
type selector struct {
	csi.Volume
	peer   *Peer
	folder store.Selection
	label  func(dir string)
	began  time.Time
	settle func()        // ends the wait of the first mount
	ended  chan struct{} // closed after follow

	// Peer.mu guards these.
	stop    context.CancelFunc // nil until follow is started
	problem string             // what the volume does not show, and why

	// Only follow uses these.
	saved    bool            // the node's saved volumes are up to date
	answered bool            // the tracker has answered in this run of the peer
	wanted   map[string]bool // the names of the folders
	byAge    []string        // those whose age is known, the newest first
	surplus  int             // how many further models match
}

func (p *Peer) newSelector(v csi.Volume, label func(dir string), settle func()) *selector {
	return &selector{
		Volume: v, peer: p, folder: p.cfg.Store.Selection(v.Target), label: label, settle: settle,
		began: p.now(), ended: make(chan struct{}),
	}
}

// OpenSelection returns the folder for a volume with a selector, or "". Package csi calls it, and has the contract.
func (p *Peer) OpenSelection(ctx context.Context, v csi.Volume, label func(dir string)) string {
	ctx, settle := context.WithCancel(ctx)
	defer settle()
	s := p.newSelector(v, label, settle)
	own := &volume{Volume: v, manifest: digest.FromString(v.Target), restored: true, selector: s}
	p.stopSelection(v.Target)
	err := s.folder.Create()
	if err != nil {
		s.giveUp(fmt.Sprintf("it stays empty until the Pod is created again, because the node's disk fails: %v", err))
	}
	p.mu.Lock()
	p.volumes[v.Target] = own
	p.mu.Unlock()
	p.notifyVolumesChanged()
	if err != nil {
		return ""
	}
	<-ctx.Done()
	return s.folder.Dir
}

// ResumeSelections continues with the volumes of the last run. Package csi calls it after RestoreVolumes.
func (p *Peer) ResumeSelections(label func(dir string)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if v.Selection.Selector != "" && v.selector == nil {
			v.selector = p.newSelector(v.Volume, label, func() {})
		}
	}
	p.notifyVolumesChanged()
}

// CheckSelection reports a mounted selection that ResumeSelections has not continued.
func (p *Peer) CheckSelection(target, podUID string) {
	p.mu.Lock()
	isFollowed := p.volumes[target] != nil && p.volumes[target].selector != nil
	p.mu.Unlock()
	if isFollowed {
		return
	}
	s := p.newSelector(csi.Volume{Target: target, Pod: podUID}, nil, func() {})
	s.Selection.Selector = "(unknown)"
	s.giveUp("it does not change until the Pod is created again, because the peer has lost its state or its folder")
	p.mu.Lock()
	defer p.mu.Unlock()
	p.volumes[target] = &volume{
		Volume: csi.Volume{Target: target}, manifest: digest.FromString(target), restored: true, selector: s,
	}
}

// giveUp makes a new selector one that only tells its Pod about a problem.
func (s *selector) giveUp(problem string) {
	s.report(problem)
	s.stop = func() {}
	close(s.ended)
}

// startSelections starts those that are new. p.mu is held.
func (p *Peer) startSelections(ctx context.Context, group *errgroup.Group) {
	for _, v := range p.volumes {
		if s := v.selector; s != nil && s.stop == nil {
			following, stop := context.WithCancel(ctx)
			s.stop = stop
			group.Go(func() error {
				defer close(s.ended)
				s.follow(following)
				return nil
			})
		}
	}
}

// stopSelection returns when nothing changes the folder of a volume any more.
func (p *Peer) stopSelection(target string) {
	var s *selector
	p.mu.Lock()
	if v := p.volumes[target]; v != nil {
		s, v.selector = v.selector, nil
	}
	p.mu.Unlock()
	if s != nil && s.stop != nil {
		s.stop()
		<-s.ended
	}
}

// follow updates the folder after each answer of the tracker and each change of a task, until ctx ends.
func (s *selector) follow(ctx context.Context) {
	answers := make(chan []wire.DesiredModel)
	var asking sync.WaitGroup
	defer asking.Wait()
	if s.peer.cfg.Tracker != nil {
		asking.Go(func() { s.askTracker(ctx, answers) })
	}
	check, impatient := time.Tick(s.peer.cfg.CheckEvery), time.After(trackerPatience)
	for recheck := false; ctx.Err() == nil; {
		changed := *s.peer.taskChanged.Load()
		s.update(ctx, recheck)
		recheck = false
		select {
		case models := <-answers:
			s.want(models)
		case <-check:
			recheck = true
		case <-changed:
		case <-impatient:
		case <-ctx.Done():
		}
	}
}

func (s *selector) askTracker(ctx context.Context, answers chan<- []wire.DesiredModel) {
	namespace, _, _ := strings.Cut(s.Pod, "/")
	client.Follower{
		Ask: func(ctx context.Context, revision string) (wire.DesiredReply, error) {
			return s.peer.cfg.Tracker.Selection(ctx, namespace, s.Selection.Selector, revision, pollTime)
		},
		Apply: func(set wire.DesiredReply, changed bool) error {
			if changed {
				select {
				case answers <- set.Models:
				case <-ctx.Done():
				}
			}
			return nil
		},
		Failed: func(err error, before int) time.Duration {
			if before == 0 {
				s.peer.log.Warn("cannot ask the tracker for the models of a volume", "pod", s.Pod, "error", err)
			}
			return retry.Jitter(trackerRetry.Backoff(before))
		},
	}.Run(ctx)
}

// report sets what the Pod is told. "" means that nothing is wrong.
func (s *selector) report(problem string) {
	s.peer.mu.Lock()
	defer s.peer.mu.Unlock()
	if problem == s.problem {
		return
	}
	if s.problem = problem; problem != "" {
		s.peer.log.Warn("a volume lacks models", "pod", s.Pod, "selector", s.Selection.Selector, "error", problem)
	}
	s.peer.reportSoon()
}
