package hub

import (
	"cmp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestUndo: the overwritten files of a bucket come back, also in a new cluster, unless the operator keeps none.
func TestUndo(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.named(modeluse.S3))
	first := md.Status
	s.commit("b")
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	second := md.Status
	s.stores(md, first.Digest, true)
	s.loseCluster()
	md = s.apply(s.named(modeluse.S3))
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-2")
	s.has(md, first.Revision, "")

	s.commit("c")
	s.annotate(md, v1alpha1.RefreshAnnotation, "3")
	s.stores(md, second.Digest, false)
	s.stores(md, first.Digest, true)
	s.cfg.UndoTime = 0
	s.settle(md)
	s.stores(md, first.Digest, false)
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-4")
	if s.has(md, s.bucket.Revision(), ""); !strings.Contains(md.Status.RefreshError, "the source has changed") || len(md.Status.Earlier) != 1 {
		t.Errorf("%+v", md.Status)
	}
	s.leavesNothing(md)
}

// TestLateUndo: a commit is packed again, and gets its signatures back.
func TestLateUndo(t *testing.T) {
	s := newSite(t)
	s.cfg.UndoTime = 0
	first := s.commit("a")
	md := s.signedName()
	before := md.Status.Digest
	s.commit("b")
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	s.stores(md, before, false)
	s.annotate(md, v1alpha1.RefreshAnnotation, "undo-2")
	s.hasSignatures(md, first, 2)
}

func countsPods(image string, pods int32) observedCluster {
	status := shoalv1alpha1.ModelReplicaStatus{EarlierImages: map[string]v1alpha1.ImageUsers{image: {PodCount: pods}}}
	return observedCluster{replica: &shoalv1alpha1.ModelReplica{Status: status}}
}

func refreshedAt(t time.Time) *v1alpha1.ModelDistribution {
	old := v1alpha1.EarlierImage{PackedImage: v1alpha1.PackedImage{Digest: "old"}, ReplacedAt: metav1.NewTime(t)}
	return &v1alpha1.ModelDistribution{Status: v1alpha1.ModelDistributionStatus{Earlier: []v1alpha1.EarlierImage{old}}}
}

// TestEarlierImageStays: only a count of no Pods frees an image.
func TestEarlierImageStays(t *testing.T) {
	now := time.Unix(1e9, 0)
	md := refreshedAt(now)
	md.Status.Earlier[0].UnusedSince = new(metav1.NewTime(now))
	for name, c := range map[string]struct {
		cluster           observedCluster
		isInTheWay, stays bool
	}{
		"mounted":        {countsPods("old", 1), true, true},
		"not counted":    {countsPods("other", 0), true, true},
		"silent cluster": {observedCluster{hasReplica: true, unreachable: errUnreachable}, true, true},
		"in a handover":  {observedCluster{chosen: true}, true, true},
		"for an undo":    {countsPods("old", 0), false, true},
		"in the way":     {countsPods("old", 0), true, false},
	} {
		o := observed{now: now, packed: image, clusters: []observedCluster{c.cluster}}
		o.inTheWay = map[imageKey]bool{{digest: "old", isEarlier: true}: c.isInTheWay}
		if todo := planTidying(md, o, time.Hour); (len(todo.free) == 0) != c.stays {
			t.Errorf("%s: %+v", name, todo)
		}
	}
}

// TestUndoTimeCountsFromLastPod: a refresh restarts no Pod, so a team may first see the new files days later.
func TestUndoTimeCountsFromLastPod(t *testing.T) {
	const day = 24 * time.Hour
	o := observed{now: time.Unix(1e9, 0), packed: image}
	md := refreshedAt(o.now)
	silent := observedCluster{hasReplica: true, unreachable: errUnreachable}
	for i, step := range []struct {
		after   time.Duration
		cluster observedCluster
		unused  time.Duration
	}{
		{0, countsPods("old", 0), 0}, // the nodes have not reported yet
		{time.Minute, countsPods("old", 1), 0},
		{2 * day, countsPods("old", 0), 0},
		{day / 2, silent, day / 2},
		{2 * day, countsPods("old", 0), 2*day + day/2},
	} {
		o.now, o.clusters = o.now.Add(step.after), []observedCluster{step.cluster}
		if todo := planTidying(md, o, day); len(todo.free) > 0 {
			t.Errorf("step %d: time alone frees %+v", i, todo.free)
		}
		describeEarlier(o, &md.Status)
		if since := cmp.Or(md.Status.Earlier[0].UnusedSince, &metav1.Time{Time: o.now}); o.now.Sub(since.Time) != step.unused {
			t.Errorf("step %d: it is unused since %v", i, since)
		}
	}
}

// TestOutdatedTidying: a plan that is older than the freeing of an image does not keep it for ever.
func TestOutdatedTidying(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.named(modeluse.S3))
	s.commit("b")
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	old := []v1alpha1.PackedImage{md.Status.Earlier[0].PackedImage}
	for _, todo := range []tidying{{free: old}, {keep: old}} {
		_, err := tidy(t.Context(), s.store(md), md, todo)
		must(t, err)
	}
	s.stores(md, old[0].Digest, false)
}
