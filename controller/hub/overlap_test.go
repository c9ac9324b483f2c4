package hub

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
)

func TestWhichCopiesYield(t *testing.T) {
	cluster := func(region string, downloading bool) observedCluster {
		c := observedCluster{chosen: true, region: region, replica: &shoalv1alpha1.ModelReplica{}}
		c.replica.Status.Downloading = downloading
		return c
	}
	lost := cluster("north", true)
	lost.unreachable = errUnreachable
	for name, tc := range map[string]struct {
		clusters []observedCluster
		want     bool
	}{
		"nodes download, and nobody needs the copy": {[]observedCluster{cluster("north", true)}, true},
		"no node downloads":                         {[]observedCluster{cluster("north", false)}, false},
		"a cluster waits for the copy":              {[]observedCluster{cluster("north", true), {chosen: true, region: "south"}}, false},
		"the status of a lost cluster is outdated":  {[]observedCluster{lost}, false},
	} {
		o := observe("yes", succeeded)
		o.clusters = tc.clusters
		if got := copyYields(o, 1); got != tc.want {
			t.Errorf("%s: the copy to the south yields: %t", name, got)
		}
	}
}

func TestWhichCopiesAheadOutliveThePacking(t *testing.T) {
	copying := actions{copy: []copyTask{{to: 0}, {to: 1}}}
	for name, tc := range map[string]struct {
		ahead operationState
		todo  actions
		want  bool
	}{
		"it sends":                     {operationState{Running: true, Active: true}, copying, true},
		"other models have the slots":  {operationState{Running: true}, copying, false},
		"the object is paused or gone": {operationState{Running: true, Active: true}, actions{}, false},
	} {
		o := observe("yes", succeeded)
		o.registries[1].ahead = tc.ahead
		if got := tc.todo.wantsAheadOperation(o.locations[1].Reference(), o); got != tc.want {
			t.Errorf("%s: it is kept: %t", name, got)
		}
	}
}

func TestCopyYieldsForALimitedTime(t *testing.T) {
	for name, tc := range map[string]struct{ downloads, want time.Duration }{
		"the download ends":   {time.Minute, time.Minute},
		"the download stalls": {time.Hour, maxYield},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, key := newOperations(t.Context(), 1, never, func(types.UID) {}), operationKey{"uid", "registry"}
			began := time.Now()
			o.setYields(key, true)
			o.ensureStarted(key, "", func(ctx context.Context, _ func(packing.Progress)) (any, error) {
				return nil, o.newYielder(key)(ctx)
			})
			defer time.AfterFunc(tc.downloads, func() { o.setYields(key, false) }).Stop()
			synctest.Wait()
			paused := o.state(key).Yielding
			o.wait()
			if took := time.Since(began); !paused || !o.state(key).Succeeded || took < tc.want || took > tc.want+yieldInterval {
				t.Errorf("%s: paused: %t, then %+v after %v", name, paused, o.state(key), took)
			}
		})
	}
}
