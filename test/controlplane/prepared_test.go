package controlplane

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// The states in which tests get their API servers.
var bare, withCRDs, withHub, withJobs, withMember preparation

// maxIdle is how many servers in one state wait for a test. Each needs 400 MB and some CPU time.
const maxIdle = 3

// preparation lets the first test prepare its API server with kubectl and helm. Later tests get the
// server of a test that has ended, or else a new one with a copy of the first one's objects. A server
// belongs to one test at a time.
type preparation struct {
	preparing sync.Mutex
	objects   cluster.Snapshot

	mu   sync.Mutex
	idle []*server
}

// take returns a server until the end of the test. It calls prepare only if that has not succeeded
// before.
func (p *preparation) take(t *testing.T, prepare func() *server) *server {
	t.Helper()
	s := p.prepareOnce(t, prepare)
	if s == nil {
		s = p.takeIdle(t)
	}
	if s == nil {
		s = startServer(t, p.objects)
	}
	s.state = p
	return s
}

func (p *preparation) prepareOnce(t *testing.T, prepare func() *server) *server {
	t.Helper()
	p.preparing.Lock()
	defer p.preparing.Unlock()
	if p.objects != nil {
		return nil
	}
	s := prepare()
	objects, err := s.control.Snapshot(within(t))
	succeed(t, err)
	p.objects = objects
	return s
}

func (p *preparation) takeIdle(t *testing.T) (s *server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) > 0 {
		s, p.idle = p.idle[0], p.idle[1:]
		releaseLast(t, s)
	}
	return s
}

// keep reports whether the server now waits for another test.
func (p *preparation) keep(t *testing.T, s *server) bool {
	switch err := s.control.Reset(context.WithoutCancel(t.Context()), p.objects); {
	case errors.Is(err, cluster.ErrNotReusable):
		t.Log(err)
		return false
	case err != nil:
		t.Error(err)
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxIdle {
		return false
	}
	p.idle = append(p.idle, s)
	return true
}

// taken has the servers of each running test.
var taken = struct {
	sync.Mutex
	by map[*testing.T][]*server
}{by: map[*testing.T][]*server{}}

// releaseLast releases a server together with the first one of the test. By then, all programs have
// ended that could write to it, such as a hub that has started before its member.
func releaseLast(t *testing.T, s *server) {
	taken.Lock()
	defer taken.Unlock()
	taken.by[t] = append(taken.by[t], s)
	if len(taken.by[t]) > 1 {
		return
	}
	t.Cleanup(func() {
		taken.Lock()
		all := taken.by[t]
		delete(taken.by, t)
		taken.Unlock()
		for _, s := range all {
			if !t.Failed() && s.state.keep(t, s) {
				continue
			}
			if err := s.stop(); err != nil {
				t.Error(err)
			}
		}
	})
}

// stopIdleServers is called after all tests.
func stopIdleServers() (err error) {
	for _, p := range []*preparation{&bare, &withCRDs, &withHub, &withJobs, &withMember} {
		for _, s := range p.idle {
			err = errors.Join(err, s.stop())
		}
	}
	return err
}

// newBareServer returns an API server without the CRDs of Shoal.
func newBareServer(t *testing.T) *server {
	t.Helper()
	return bare.take(t, func() *server {
		s := startServer(t, nil)
		s.awaitObjects(t, "namespaces", "default", "kube-public", "kube-node-lease")
		s.awaitObjects(t, "services", "kubernetes")
		return s
	})
}

// newServer is like newBareServer, with the CRDs.
func newServer(t *testing.T) *server {
	t.Helper()
	s := withCRDs.take(t, func() *server {
		s := newBareServer(t)
		s.install(t)
		return s
	})
	s.awaitCRDs(t)
	return s
}

// newHubServer is like newServer, with the chart.
func newHubServer(t *testing.T) *server {
	t.Helper()
	return withHub.takeWithChart(t, "crds.enabled=false")
}

// inJobs are the chart's values for a hub that packs in Jobs.
const inJobs = "crds.enabled=false,hub.packer=job"

// newJobServer is like newServer, with the chart for a hub that packs in Jobs.
func newJobServer(t *testing.T) *server {
	t.Helper()
	return withJobs.takeWithChart(t, inJobs)
}

// newMemberServer is like newServer, with the chart for a cluster without a hub.
func newMemberServer(t *testing.T) *server {
	t.Helper()
	return withMember.takeWithChart(t, asMember)
}

func (p *preparation) takeWithChart(t *testing.T, values string) *server {
	t.Helper()
	s := p.take(t, func() *server {
		s := newServer(t)
		s.chart(t, values)
		return s
	})
	s.awaitCRDs(t)
	return s
}

// awaitCRDs waits until clients can discover and list Shoal's kinds.
func (s *server) awaitCRDs(t *testing.T) {
	t.Helper()
	s.awaitObjects(t, "modeldistributions,modeldeliveries,modelreplicas,retainedimages")
}

// awaitObjects waits until get succeeds.
func (s *server) awaitObjects(t *testing.T, args ...string) {
	t.Helper()
	wait.Until(t, func() error {
		_, err := s.tryGet(t, args...)
		return err
	})
}

// A test finds nothing of the one before it, and gets no server whose rules have changed.
func TestServersAreReset(t *testing.T) {
	t.Parallel()
	s := newHubServer(t)
	state := func() string {
		return s.get(t, "namespaces,secrets,serviceaccounts,mdist", "-A", "-o", "jsonpath={.items[*].metadata['uid','labels']}")
	}
	before := state()
	s.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) { md.Finalizers = []string{"example.com/keeps"} }))
	s.kubectl(t, "label", "namespace", "default", "a=b")
	s.kubectl(t, "delete", "serviceaccount", "shoal-peer", "-n", shoalNS)
	if state() == before {
		t.Fatal("nothing has changed: the test shows nothing")
	}
	succeed(t, s.control.Reset(within(t), withHub.objects))
	if after := state(); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
	s.kubectl(t, "create", "rolebinding", "other", "--clusterrole=view", "--user=other")
	if err := s.control.Reset(within(t), withHub.objects); !errors.Is(err, cluster.ErrNotReusable) {
		t.Errorf("with another RoleBinding: %v", err)
	}
	s.kubectl(t, "delete", "rolebinding", "other")
}
