package controlplane

import (
	"sync"
	"testing"

	"github.com/shoal-project/shoal/test/cluster"
)

// The states in which tests get their API servers.
var bare, withCRDs, withHub, withMember preparation

// preparation lets the first test prepare its API server with kubectl and helm. The servers of
// later tests start with a copy of the result.
type preparation struct {
	mu      sync.Mutex
	objects cluster.Snapshot
}

// start returns a new server. It calls prepare only if that has not succeeded before.
func (p *preparation) start(t *testing.T, prepare func() *server) *server {
	t.Helper()
	p.mu.Lock()
	if objects := p.objects; objects != nil {
		p.mu.Unlock()
		return startServer(t, objects)
	}
	defer p.mu.Unlock()
	s := prepare()
	objects, err := s.control.Snapshot(within(t))
	succeed(t, err)
	p.objects = objects
	return s
}

// newBareServer starts an API server without the CRDs of Shoal. It stops at the end of the test.
func newBareServer(t *testing.T) *server {
	t.Helper()
	return bare.start(t, func() *server { return startServer(t, nil) })
}

// newServer is like newBareServer, with the CRDs.
func newServer(t *testing.T) *server {
	t.Helper()
	s := withCRDs.start(t, func() *server {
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
	return withHub.startWithChart(t, "crds.enabled=false")
}

// newMemberServer is like newServer, with the chart for a cluster without a hub.
func newMemberServer(t *testing.T) *server {
	t.Helper()
	return withMember.startWithChart(t, asMember)
}

func (p *preparation) startWithChart(t *testing.T, values string) *server {
	t.Helper()
	s := p.start(t, func() *server {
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
	await(t, func() string {
		out, err := s.try(t, "get", "modeldistributions,modeldeliveries,modelreplicas")
		if err != nil {
			return err.Error() + ": " + out
		}
		return ""
	})
}
