package peer

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// checkpoint is labeled, with a time.
func (r *region) checkpoint(name, tag string, created int64) wire.DesiredModel {
	m := r.labeled(name, tag)
	m.ObjectCreated = created
	return m
}

func latestIn(dir string) string {
	name, _ := os.Readlink(filepath.Join(dir, "latest"))
	return name
}

func awaitShown(t *testing.T, dir, names, latest string) {
	t.Helper()
	wait.For(t, names+", with the link to "+latest, func() bool { return namesIn(dir) == names && latestIn(dir) == latest })
}

func TestLatestFollowsCheckpoints(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	one, two := peertest.ModelFiles(1), peertest.ModelFiles(2)
	r.Push("v1", one)
	r.Push("v2", two)
	first, second := r.checkpoint("z", "v1", 1), r.checkpoint("b", "v2", 2)
	r.DesireModels(first, r.checkpoint("broken", "missing", 3))
	n := r.newNode()
	dir := n.openSelection(selection.Spec{})
	if wrong := difference(os.DirFS(dir+"/latest"), one); wrong != "" {
		t.Fatalf("at the first mount: %s", wrong)
	}

	t.Log("the only checkpoint is deleted before the node has the next one")
	r.SetFault(peertest.RegistryDown)
	r.DesireModels(second)
	wait.For(t, "the answer of the tracker", func() bool {
		return len(n.Status().Problems) == 0 // "broken" is not wanted any more
	})
	if names, latest := namesIn(dir), latestIn(dir); names != "latest z" || latest != "z" {
		t.Errorf("the volume shows %q, with the link to %q", names, latest)
	}
	r.SetFault(nil)
	awaitShown(t, dir, "b latest", "b")
	awaitFiles(t, dir+"/latest", two)

	t.Log("an older one that arrives later, and a restart, do not move the link")
	r.DesireModels(first, second)
	awaitShown(t, dir, "b latest z", "b")
	r.SetTrackerDown(true)
	n.resumeSelection(map[string]string{})
	n.ahead.Add(int64(trackerPatience))
	n.awaitNotShown("the tracker")
	if latest := latestIn(dir); latest != "b" {
		t.Errorf("without the tracker, the link leads to %q", latest)
	}
	r.SetTrackerDown(false)

	r.DesireModels(first)
	awaitShown(t, dir, "latest z", "z")
	r.DesireModels()
	awaitShown(t, dir, "", "")
}

func TestLatestLeavesDamagedFolder(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", map[string][]byte{"weights": {1}})
	r.Push("v2", peertest.ModelFiles(2))
	r.DesireModels(r.checkpoint("b", "v2", 2))
	n := r.newNode(func(c *Config) { c.CheckEvery = priorityInterval })
	dir := n.openSelection(selection.Spec{})
	newest := n.store.ModelDir(n.store.Models()[0].Digest)
	r.DesireModels(r.checkpoint("a", "v1", 1), r.checkpoint("b", "v2", 2))
	awaitShown(t, dir, "a b latest", "b")
	r.SetFault(peertest.RegistryDown)
	n.harm(newest, resizeTo(1000))
	awaitShown(t, dir, "a latest", "a")
	r.SetFault(nil)
	awaitShown(t, dir, "a b latest", "b")
}

// TestModelNamedLatest: the model gets its folder, even if it has the files behind the link.
func TestModelNamedLatest(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	r.Push("v1", files)
	other := r.checkpoint("a", "v1", 2)
	r.DesireModels(other)
	dir := r.newNode().openSelection(selection.Spec{})
	r.DesireModels(other, r.checkpoint("latest", "v1", 1))
	awaitShown(t, dir, "a latest", "")
	awaitFiles(t, dir+"/latest", files)
	r.DesireModels(other)
	awaitShown(t, dir, "a latest", "a")
}

func TestChooseLatest(t *testing.T) {
	for name, c := range map[string]struct {
		before, current, want string
		waits                 bool
	}{
		"the newest is still on its way":          {before: "s-9", current: "s-9", waits: true, want: "s-9"},
		"it has arrived":                          {before: "s-9", current: "s-10", want: "s-10"},
		"after a restart, an older one is first":  {before: "s-10", current: "s-9", waits: true, want: "s-10"},
		"the folder is deleted, and others come":  {before: "s-1", waits: true, want: "s-1"},
		"the folder is deleted, and others fail":  {before: "s-1"},
		"a model of unknown age is never the one": {current: "unknown"},
	} {
		models := []wire.DesiredModel{{ObjectName: "s-9", ObjectCreated: 5}, {ObjectName: "unknown"}, {ObjectName: "s-10", ObjectCreated: 5}}
		s := &selector{answered: true, byAge: newestFirst(models)}
		if got := s.chooseLatest(c.before, map[string]bool{c.current: true}, c.waits); got != c.want {
			t.Errorf("%s: the link leads to %q, want %q", name, got, c.want)
		}
	}
}
