// Package nodeserver answers the clients of internal/kube/nodeview. The controller runs it. Only
// callers with a token of the ServiceAccount shoal-viewer see the nodes.
package nodeserver

import (
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	typedauthenticationv1 "k8s.io/client-go/kubernetes/typed/authentication/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Members are the clusters of a hub. *clusters.Inventory implements it.
type Members interface {
	List() []clusters.Cluster
	// Connection returns how the hub reaches a cluster. The error is clusters.ErrIndirect, or why it cannot.
	Connection(name string) (*rest.Config, error)
}

// Server answers nodeview.Clients. Its fields must not change after the first request.
type Server struct {
	Tokens typedauthenticationv1.TokenReviewInterface
	// Namespace is that of Shoal, Cluster the name of this cluster, and Version the release of this program.
	Namespace, Cluster, Version string
	// Own has the nodes of this cluster. It is nil if the cluster gets no models.
	Own *nodeview.Reused[nodeview.Cluster]
	// Runtime returns the container runtime of one of them, or "" if it is not known.
	Runtime func(ctx context.Context, node string) string
	// Members is nil unless this cluster is a hub.
	Members Members

	mu     sync.Mutex
	byName map[string]*member
}

// member is another cluster of the hub.
type member struct {
	transport http.RoundTripper // changes with the credentials
	nodes     *nodeview.Reused[nodeview.Cluster]
}

// parallelMembers limits how many members one request asks at the same time.
const parallelMembers = 64

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	token := r.Header.Get(nodeview.TokenHeader)
	user, err := podtoken.Reviewer{Tokens: s.Tokens}.User(r.Context(), token, nodeview.Audience)
	switch {
	case err != nil && !errors.Is(err, podtoken.ErrRefused):
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	case err != nil || user.Username != "system:serviceaccount:"+s.Namespace+":"+nodeview.Account:
		http.Error(w, "no valid token of the ServiceAccount "+nodeview.Account+": use shoal dashboard", http.StatusUnauthorized)
		return
	}
	fleet := nodeview.Fleet{Version: s.Version}
	ctx, cancel := r.Context(), func() {}
	if r.URL.Query().Get("glance") == "true" {
		ctx, cancel = context.WithTimeout(ctx, nodeview.GlanceWait)
	}
	defer cancel()
	var members sync.WaitGroup
	if s.Members != nil && r.URL.Query().Get("own") != "true" {
		members.Go(func() { fleet.Clusters = s.askMembers(ctx) })
	}
	if s.Own != nil {
		own := s.ownCluster(ctx)
		members.Wait()
		// With an engine, the hub's own cluster can be among the members.
		fleet.Clusters = slices.DeleteFunc(fleet.Clusters, func(c nodeview.Cluster) bool { return c.Name == s.Cluster })
		fleet.Clusters = append(fleet.Clusters, own)
	}
	members.Wait()
	slices.SortFunc(fleet.Clusters, func(a, b nodeview.Cluster) int { return cmp.Compare(a.Name, b.Name) })
	w.Header().Set("Content-Type", "application/json")
	var out io.Writer = w
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		compressor, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails only for an unknown level
		defer func() { _ = compressor.Close() }()               // fails only if the client is gone
		out = compressor
	}
	_ = json.NewEncoder(out).Encode(fleet) // fails only if the client is gone
}

// await returns a cluster, or an error in its place when ctx ends. The read then continues until its own
// timeout, so that the next request finds the answer.
func await(ctx context.Context, nodes *nodeview.Reused[nodeview.Cluster]) nodeview.Cluster {
	answer := make(chan nodeview.Cluster, 1)
	go func() { answer <- nodes.Get(ctx) }()
	select {
	case c := <-answer:
		return c
	case <-ctx.Done():
		return nodeview.Cluster{Error: "it has not answered in time: run shoal doctor"}
	}
}

// ownCluster returns the nodes of this cluster, with the problems that their container runtimes have.
func (s *Server) ownCluster(ctx context.Context) nodeview.Cluster {
	c := await(ctx, s.Own)
	c.Name, c.Own, c.ControllerVersion, c.Nodes = s.Cluster, true, s.Version, slices.Clone(c.Nodes)
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if len(n.Problems) == 0 {
			continue
		}
		var kept []wire.Problem
		runtime := s.Runtime(ctx, n.Name)
		for _, p := range n.Problems {
			if p, ok := p.On(runtime); ok {
				kept = append(kept, p)
			}
		}
		n.Problems = kept
	}
	return c
}

// askMembers returns the hub's other clusters.
func (s *Server) askMembers(ctx context.Context) []nodeview.Cluster {
	others := slices.DeleteFunc(s.Members.List(), func(c clusters.Cluster) bool { return c.Hub })
	s.mu.Lock()
	maps.DeleteFunc(s.byName, func(name string, _ *member) bool {
		return !slices.ContainsFunc(others, func(c clusters.Cluster) bool { return c.Name == name })
	})
	s.mu.Unlock()
	all := make([]nodeview.Cluster, len(others))
	var group errgroup.Group
	group.SetLimit(parallelMembers)
	for i, other := range others {
		group.Go(func() error {
			if m, err := s.member(other); err != nil {
				all[i] = unknown(err)
			} else {
				all[i] = await(ctx, m.nodes)
			}
			all[i].Name, all[i].Own = other.Name, false
			return nil
		})
	}
	_ = group.Wait() // each error is in its cluster
	return all
}

// member returns the member for a cluster. It creates one for new credentials.
func (s *Server) member(c clusters.Cluster) (*member, error) {
	if c.Err != nil {
		return nil, c.Err
	}
	config, err := s.Members.Connection(c.Name)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.byName[c.Name]; m != nil && m.transport == config.Transport {
		return m, nil
	}
	client, err := nodeview.NewClient(config, c.Namespace)
	if err != nil {
		return nil, err
	}
	if s.byName == nil {
		s.byName = map[string]*member{}
	}
	s.byName[c.Name] = &member{config.Transport, nodeview.FromMember(client)}
	return s.byName[c.Name], nil
}

// unknown returns a member that the hub cannot ask. Its Error lacks the name, which readers put before it.
func unknown(err error) nodeview.Cluster {
	if errors.Is(err, clusters.ErrIndirect) {
		return nodeview.Cluster{Indirect: true, Error: "the hub's engine carries only counts: for the nodes, give --context of this cluster"}
	}
	return nodeview.Cluster{Error: clusters.WithoutName(err)}
}
