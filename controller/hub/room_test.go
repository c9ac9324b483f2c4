package hub

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// unit is the size in which these tests count. Manifests and records are far smaller.
const unit = 256 << 10

// folderOf returns the files of a model in a bucket. Equal arguments give equal layers.
func folderOf(name string, units int) commit {
	return commit{"z" + name[:1], map[string][]byte{name + ".bin": bytes.Repeat([]byte{0x80}, units*unit)}}
}

// inBucket returns the object of an annotation for a folder, which gets these files.
func (s *site) inBucket(namespace, folder string, files commit) *v1alpha1.ModelDistribution {
	m := modeluse.Model{Kind: modeluse.S3, Name: "bucket/" + folder}
	md := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: m.ClaimName()}, Spec: m.Spec("hub", "")}
	s.folders[md.Spec.ModelSource.S3.Path] = files
	return md
}

// unused returns a model from a bucket that has no Pod.
func (s *site) unused(folder string, units int) *v1alpha1.ModelDistribution {
	md := s.apply(s.inBucket("prod", folder, folderOf(folder, units)))
	s.annotate(md, v1alpha1.IdleAnnotation, v1alpha1.IdleUnused)
	return md
}

// overwritten returns a refreshed model. Only the registry has its earlier files.
func (s *site) overwritten(folder string, units int) *v1alpha1.ModelDistribution {
	md := s.apply(s.inBucket("prod", folder, folderOf(folder, units)))
	s.folders[v1alpha1.Path(folder)] = folderOf("new-"+folder, 1)
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	return md
}

// competes applies a model of another namespace to a registry with half a unit of room. It returns
// whether the model fits in the end, and the folders of those that have lost an image for it.
func (s *site) competes(units int, others ...*v1alpha1.ModelDistribution) (fits bool, freed []string) {
	s.stores(others[0], others[0].Status.Digest, true)
	s.leaveRoom(unit / 2)
	waiting := s.create(s.inBucket("other", "waiting", folderOf("waiting", units)))
	for range 10 {
		for _, md := range append([]*v1alpha1.ModelDistribution{waiting}, others...) {
			s.step(md)
		}
	}
	for _, md := range others {
		if !isPacked(md) || slices.ContainsFunc(md.Status.Earlier, func(e v1alpha1.EarlierImage) bool { return e.Freed }) {
			freed = append(freed, string(md.Spec.ModelSource.S3.Path))
		}
	}
	s.delete(waiting)
	return isPacked(waiting), freed
}

// TestRoomForWaitingModel: images go only if the model then fits, no more than it needs, and last copies last.
func TestRoomForWaitingModel(t *testing.T) {
	for name, c := range map[string]struct {
		units int
		freed []string
	}{
		"the small one is enough":        {1, []string{"small"}},
		"the large one is enough alone":  {3, []string{"large"}},
		"both unused ones":               {4, []string{"small", "large"}},
		"the undo image is needed":       {7, []string{"large", "undo"}},
		"the model would not fit anyway": {9, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			recorder := events.NewFakeRecorder(1000)
			s.events, s.cfg.UndoTime = recorder, time.Nanosecond
			undo, small, large := s.overwritten("undo", 4), s.unused("small", 1), s.unused("large", 3)
			s.annotate(large, modeluse.UnusedAnnotation, "2027-01-01T00:00:00Z")
			fits, freed := s.competes(c.units, small, large, undo)
			if fits != (c.freed != nil) || !slices.Equal(freed, c.freed) {
				t.Errorf("it fits: %t, without %q", fits, freed)
			}
			isTold := false
			for len(recorder.Events) > 0 {
				isTold = strings.Contains(<-recorder.Events, "UndoImageFreed") || isTold
			}
			if isTold != slices.Contains(c.freed, "undo") {
				t.Errorf("an Event tells of the lost undo: %t", isTold)
			}
		})
	}
}

// TestNothingGoesInVain: the sizes add up in each case, but not all of that room can be had.
func TestNothingGoesInVain(t *testing.T) {
	for name, spoil := range map[string]func(*site){
		"the source has changed":               func(s *site) { s.folders["unused"] = folderOf("changed", 2) },
		"another namespace has the same layer": func(s *site) { s.apply(s.inBucket("third", "copy", folderOf("unused", 2))) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.cfg.UndoTime = time.Nanosecond
			undo, unused := s.overwritten("old", 2), s.unused("unused", 2)
			spoil(s)
			if fits, freed := s.competes(4, undo, unused); fits || freed != nil {
				t.Errorf("it fits: %t, without %q", fits, freed)
			}
			before := undo.Status.Earlier[0].Revision
			s.leaveRoom(unit)
			s.annotate(undo, v1alpha1.RefreshAnnotation, "undo-2")
			s.has(undo, before, "")
		})
	}
}

// TestLastCopyForUndo: within its time, it makes room only for the refresh that would replace it anyway.
func TestLastCopyForUndo(t *testing.T) {
	s := newSite(t)
	md := s.overwritten("old", 2)
	if fits, freed := s.competes(2, md); fits || freed != nil {
		t.Fatalf("another namespace's model fits: %t, without %q", fits, freed)
	}
	next := folderOf("third", 2)
	s.folders["old"] = next
	s.annotate(md, v1alpha1.RefreshAnnotation, "2")
	s.has(md, next.Revision(), "")
}

// TestNamespaceLimitKeepsUndoImage: that image counts against no limit, so freeing it would not help.
func TestNamespaceLimitKeepsUndoImage(t *testing.T) {
	s := newSite(t)
	md := s.overwritten("old", 1)
	s.frees(md)
	s.stores(md, md.Status.Earlier[0].Digest, true)
}

func TestChooseForRoom(t *testing.T) {
	all := []candidate{{worth: lastCopy}, {worth: spare}, {worth: spare}, {worth: due}, {worth: needed}}
	shares := []builtin.Share{
		{Images: []int{0}, Bytes: 100}, {Images: []int{1, 2}, Bytes: 20}, {Images: []int{3}, Bytes: 5}, {Images: []int{4}, Bytes: 1000},
	}
	for lacks, want := range map[int64][]int{0: nil, 5: {3}, 6: {1, 2}, 25: {3, 1, 2}, 26: {0}, 105: {3, 0}, 126: nil} {
		if got := chooseForRoom(all, builtin.RoomAnswer{Lacks: lacks, Shares: shares}); !slices.Equal(got, want) {
			t.Errorf("for %d bytes: %v, want %v", lacks, got, want)
		}
	}
	if now := firstToGo(all, []int{3, 0}); len(now) != 1 || now[0].worth != due {
		t.Errorf("a last copy goes together with others: %+v", now)
	}
}

// TestRefreshOfSameFilesTakesNoRoom: new ETags do not cost a model its undo.
func TestRefreshOfSameFilesTakesNoRoom(t *testing.T) {
	s := newSite(t)
	s.upload(folderOf("old", 2).files)
	md := s.apply(s.named(modeluse.S3))
	s.upload(folderOf("new", 1).files)
	s.annotate(md, v1alpha1.RefreshAnnotation, "1")
	s.leaveRoom(unit / 2)
	s.upload(folderOf("new", 1).files)
	if s.annotate(md, v1alpha1.RefreshAnnotation, "2"); md.Status.Refreshed != "2" || md.Status.RefreshError != "" {
		t.Fatalf("%+v", md.Status)
	}
	s.stores(md, md.Status.Earlier[0].Digest, true)
}
