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
	preloaded := &v1alpha1.ClusterTargets{PreloadConfig: &v1alpha1.PreloadConfig{}}
	for name, tc := range map[string]struct {
		o       observed
		targets *v1alpha1.ClusterTargets
		paused  bool
		want    []clusterTask
	}{
		"the first registry has a layer": {o: packingWith(sending, running), targets: preloaded, want: []clusterTask{{"north", 0}, {"west", 0}}},
		"both have one":                  {o: packingWith(sending, sending), targets: preloaded, want: []clusterTask{{"north", 0}, {"south", 1}, {"west", 0}}},
		"the copy is still running":      {o: observe("yes", succeeded, sending), targets: preloaded, want: []clusterTask{{"south", 1}}},
		"no layer is finished":           {o: packingWith(running, running), targets: preloaded},
		"the packing has failed":         {o: packingWith(stopped, stopped), targets: preloaded},
		"no node preloads":               {o: packingWith(sending, sending), targets: &v1alpha1.ClusterTargets{}},
		"paused":                         {o: packingWith(sending, sending), targets: preloaded, paused: true},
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
