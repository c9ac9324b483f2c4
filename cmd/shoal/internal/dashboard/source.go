package dashboard

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/client"
)

// Source returns the current data. The page does not modify it.
type Source func(context.Context) Data

// Data is what the page shows. A part that could not be read is empty, and has an error.
type Data struct {
	Distributions []*v1alpha1.ModelDistribution
	// Namespace limits the page to the models of one namespace. "" means all.
	Namespace        string
	DistributionsErr error
	Fleet            nodeview.Fleet
	FleetErr         error
}

// hasAllModels reports whether no model can be missing. In a member, and without Kubernetes, only the nodes know them.
func (d *Data) hasAllModels() bool {
	return d.DistributionsErr == nil && (len(d.Distributions) > 0 || len(d.Fleet.Clusters) == 0 || d.hasAllNodes())
}

// hasAllNodes reports whether no copy of a model can be missing.
func (d *Data) hasAllNodes() bool { return d.FleetErr == nil && len(d.Fleet.Gaps()) == 0 }

// liveText says whether the sources answer. What the user may not see, and what an engine does not pass on, is no fault.
func (d *Data) liveText(isBlank bool) string {
	fleetFails := d.FleetErr != nil && !errors.Is(d.FleetErr, nodeview.DeniedError{})
	switch {
	case isBlank:
		return "No data"
	case d.DistributionsErr != nil || fleetFails || slices.ContainsFunc(d.Fleet.Clusters, nodeview.Cluster.Fails):
		return "Incomplete"
	}
	return "Live"
}

// FromTracker returns the nodes of a region without Kubernetes.
func FromTracker(tracker *client.Client) Source {
	nodes := nodeview.FromTracker(tracker)
	return func(ctx context.Context) Data {
		return Data{Fleet: nodeview.Fleet{Clusters: []nodeview.Cluster{nodes.Get(ctx)}}}
	}
}

// FromCluster returns what the user of two clients may read.
func FromCluster(distributions *distribution.Client, nodes *nodeview.Client) Source {
	data := &nodeview.Reused[Data]{Timeout: nodeview.Timeout, Read: func(ctx context.Context) (d Data, keep time.Duration) {
		var listing sync.WaitGroup
		listing.Go(func() {
			began := time.Now()
			d.Distributions, d.Namespace, d.DistributionsErr = distributions.Visible(ctx)
			// A long list is read less often, so that the page is a light load for the API server.
			keep = min(max(4*time.Since(began), 500*time.Millisecond), 3*time.Second)
		})
		d.Fleet, d.FleetErr = nodes.Fleet(ctx)
		listing.Wait()
		return d, keep
	}}
	return data.Get
}
