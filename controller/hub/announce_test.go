package hub

import (
	"slices"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
)

func TestWhoHearsOfFinishedLayers(t *testing.T) {
	sending := operationState{Running: true, Progress: packing.Progress{Layers: image + " 5000000\n"}}
	stopped := operationState{Progress: sending.Progress}
	packingWith := func(pack, ahead operationState) observed {
		return observe("").with(func(o *observed) { o.packing, o.registries[1].ahead = pack, ahead })
	}
	listed := operationState{Running: true, Progress: packing.Progress{Total: 5}}
	failed := operationState{Err: errUnreachable, Tries: 1}
	forPods := func(o *observed) { o.isForPods = true }
	first := []clusterTask{{"north", 0}, {"west", 0}}
	preloaded := &v1alpha1.ClusterTargets{PreloadConfig: &v1alpha1.PreloadConfig{}}
	for name, tc := range map[string]struct {
		o       observed
		targets *v1alpha1.ClusterTargets
		paused  bool
		want    []clusterTask
	}{
		"the first registry has a layer":            {o: packingWith(sending, running), targets: preloaded, want: []clusterTask{{"north", 0}, {"west", 0}}},
		"both have one":                             {o: packingWith(sending, sending), targets: preloaded, want: []clusterTask{{"north", 0}, {"south", 1}, {"west", 0}}},
		"the copy is still running":                 {o: observe("yes", succeeded, sending), targets: preloaded, want: []clusterTask{{"south", 1}}},
		"no layer is finished":                      {o: packingWith(running, running), targets: preloaded},
		"the packing has failed":                    {o: packingWith(stopped, stopped), targets: preloaded},
		"no node preloads":                          {o: packingWith(sending, sending), targets: &v1alpha1.ClusterTargets{}},
		"Pods wait for a source that is not listed": {o: packingWith(running, operationState{}).with(forPods), targets: &v1alpha1.ClusterTargets{}},
		"Pods wait for one that is":                 {o: packingWith(listed, operationState{}).with(forPods), targets: &v1alpha1.ClusterTargets{}, want: first},
		"a failure is announced":                    {o: packingWith(failed, failed), targets: preloaded, want: []clusterTask{{"north", 0}, {"south", 1}, {"west", 0}}},
		"paused":                                    {o: packingWith(sending, sending), targets: preloaded, paused: true},
	} {
		tc.o.clusters = []observedCluster{
			{name: "north", region: "north", chosen: true}, {name: "south", region: "south", chosen: true}, {name: "west", region: "west", chosen: true},
			{name: "lost", region: "north", chosen: true, unreachable: errUnreachable},
			{name: "with an earlier replica", region: "north", chosen: true, hasReplica: true, otherImage: true},
		}
		spec := &v1alpha1.ModelDistributionSpec{Paused: tc.paused, Targets: v1alpha1.Targets{Clusters: tc.targets}}
		if got := plan(spec, tc.o).announce; !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestWhenAnnouncementsAreWithdrawn(t *testing.T) {
	for _, tc := range []struct {
		packing operationState
		want    bool
	}{
		{operationState{Running: true}, false},
		{operationState{Err: errUnreachable, Tries: 1}, true},
		{operationState{Err: errUnreachable, Tries: 1, Running: true}, false},
		{operationState{Err: errUnreachable, Tries: maxAnnouncedTries, Running: true}, true},
	} {
		if got := observe("").with(func(o *observed) { o.packing = tc.packing }).hasFailed(0); got != tc.want {
			t.Errorf("%+v: %t", tc.packing, got)
		}
	}
}

// The first registry is in the region north, and gets the model from the source.
func TestNodesComeBeforeOtherRegistries(t *testing.T) {
	preloaded := &v1alpha1.ClusterTargets{PreloadConfig: &v1alpha1.PreloadConfig{}}
	for _, tc := range []struct {
		region  string
		targets *v1alpha1.ClusterTargets
		want    []int
	}{
		{"north", preloaded, nil},
		{"south", preloaded, []int{1}},
		{"north", &v1alpha1.ClusterTargets{}, []int{1}},
	} {
		o := observe("")
		o.clusters = []observedCluster{{name: "one", region: tc.region, chosen: true}}
		spec := &v1alpha1.ModelDistributionSpec{Targets: v1alpha1.Targets{Clusters: tc.targets}}
		if got := plan(spec, o).copyAhead; !slices.Equal(got, tc.want) {
			t.Errorf("%s, %+v: %v, want %v", tc.region, tc.targets, got, tc.want)
		}
	}
}
