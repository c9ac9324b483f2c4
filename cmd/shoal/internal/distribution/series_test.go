package distribution

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// checkpoints returns a Ready checkpoint of the model "run" for each name, the oldest first.
func checkpoints(names string) (all []*v1alpha1.ModelDistribution) {
	for i, name := range strings.Fields(names) {
		d := &v1alpha1.ModelDistribution{}
		d.Name, d.Spec.ModelName, d.Status.Phase = name, "run", v1alpha1.PhaseReady
		d.Spec.DeletionPolicy = v1alpha1.DeletionDelete
		d.Annotations = map[string]string{v1alpha1.CheckpointAnnotation: time.UnixMilli(int64(i)).Format(time.RFC3339Nano)}
		all = append(all, d)
	}
	return all
}

func TestSurplus(t *testing.T) {
	type object = v1alpha1.ModelDistribution
	for name, c := range map[string]struct {
		at     int
		change func(*object)
		want   string
	}{
		"all are Ready":            {0, func(*object) {}, "x y"},
		"another model":            {0, func(d *object) { d.Spec.ModelName = "other" }, "x"},
		"one without the flag":     {0, func(d *object) { d.Annotations = nil }, "x"},
		"an old one is kept":       {0, func(d *object) { d.Spec.DeletionPolicy = v1alpha1.DeletionRetain }, "x"},
		"a new one is kept":        {3, func(d *object) { d.Spec.DeletionPolicy = v1alpha1.DeletionRetain }, "y"},
		"an unreadable time":       {0, func(d *object) { d.Annotations[v1alpha1.CheckpointAnnotation] = "yes" }, "x"},
		"a new upload has stopped": {3, func(d *object) { d.Status.Phase = v1alpha1.PhasePending }, "y"},
		"an old one has stopped":   {0, func(d *object) { d.Status.Phase = v1alpha1.PhasePending }, "x y"},
		"a new one is deleted":     {2, func(d *object) { d.DeletionTimestamp = new(metav1.Now()) }, "y"},
		"restored in another order": {0, func(d *object) {
			d.CreationTimestamp = metav1.Now()
		}, "x y"},
	} {
		all := checkpoints("y x b a")
		c.change(all[c.at])
		var got []string
		for _, d := range surplus(seriesOf("run", all), 2) {
			got = append(got, d.Name)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: the surplus is %q, want %q", name, got, c.want)
		}
	}
}

func TestNextTimeComesLast(t *testing.T) {
	series := seriesOf("run", checkpoints("a b"))
	for now, want := range map[int64]int64{-5000: 2, 1: 2, 9000: 9000} {
		if got := nextTime(series, time.UnixMilli(now)).UnixMilli(); got != want {
			t.Errorf("at %d ms, the next checkpoint has %d ms, want %d", now, got, want)
		}
	}
}

func TestWhyKept(t *testing.T) {
	d := &v1alpha1.ModelDistribution{}
	d.Status.Clusters = []v1alpha1.ClusterStatus{{Name: "one", Replica: "r", ClaimUnused: true}, {Name: "without"}}
	if why := whyKept(d); why != "" {
		t.Errorf("no cluster needs it, but %s", why)
	}
	d.Status.Clusters = append(d.Status.Clusters, v1alpha1.ClusterStatus{Name: "silent", Replica: "r"})
	if why := whyKept(d); !strings.Contains(why, "silent") {
		t.Errorf("a cluster has not said that it is unused, but the reason is %q", why)
	}
	d.Status.Clusters = []v1alpha1.ClusterStatus{{Name: "away", Unreachable: true}}
	if whyKept(d) == "" {
		t.Error("it may go, although a cluster does not answer")
	}
	d.Generation, d.Status = 1, v1alpha1.ModelDistributionStatus{}
	if whyKept(d) == "" {
		t.Error("it may go, although it has no status")
	}
}
