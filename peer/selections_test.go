package peer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

const selectionTarget = "/pods/1/adapters/mount"

// labeled returns a model of the namespace "team" that no node preloads.
func (r *region) labeled(name, tag string) wire.DesiredModel {
	return wire.DesiredModel{
		Name: "team." + name, Namespace: "team", ObjectName: name, Reference: r.Reference(tag), Labels: map[string]string{"for": "m"},
	}
}

func (n *node) openSelection(spec selection.Spec) string {
	spec.Selector = "for in (m,n)"
	return n.OpenSelection(wait.Context(n.t), csi.Volume{Target: selectionTarget, Pod: "team/pod", Selection: spec}, func(string) {})
}

// resumeSelection restarts the node. `mounted` has its other volumes.
func (n *node) resumeSelection(mounted map[string]string) {
	n.t.Helper()
	n.restart(0)
	mounted[selectionTarget] = digest.FromString(selectionTarget).Encoded()
	if err := n.RestoreVolumes(mounted); err != nil {
		n.t.Fatal(err)
	}
	n.ResumeSelections(func(string) {})
}

func (n *node) awaitNotShown(text string) {
	n.t.Helper()
	wait.Until(n.t, func() error {
		n.notifyTaskChanged() // the test's clock may have jumped
		all := n.Status().Problems
		if len(all) != 1 || all[0].Reason != stuck.NotShown || all[0].Pods != "team/pod" || !strings.Contains(all[0].Message, text) {
			return fmt.Errorf("problems %+v, want %q", all, text)
		}
		return nil
	})
}

func namesIn(dir string) string {
	var names []string
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return strings.Join(names, " ")
}

func awaitFiles(t *testing.T, dir string, files map[string][]byte) {
	t.Helper()
	wait.For(t, "the files in "+dir, func() bool { return difference(os.DirFS(dir), files) == "" })
}

func TestSelectionFollowsLabels(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	one, two := peertest.ModelFiles(1), peertest.ModelFiles(2)
	r.Push("v1", one)
	r.Push("v2", two)
	foreign, cache, relabeled := r.labeled("foreign", "v1"), r.labeled("cache", "v1"), r.labeled("a", "v1")
	foreign.Namespace, cache.Labels["shoal.dev/cache"], relabeled.Labels["for"] = "other", "c", "other"
	r.DesireModels(r.labeled("a", "v1"), r.labeled("broken", "missing"), foreign, cache)
	n := r.newNode()
	dir := n.openSelection(selection.Spec{})
	if got := namesIn(dir); got != "a" {
		t.Fatalf("the first mount shows %q", got)
	}
	n.awaitNotShown("broken: ")
	reader, _ := os.OpenRoot(dir + "/a")
	defer reader.Close()

	r.DesireModels(r.labeled("a", "missing"))
	n.awaitNotShown("models: a: ")
	awaitFiles(t, dir+"/a", one)
	r.DesireModels(r.labeled("a", "v2"))
	awaitFiles(t, dir+"/a", two)
	r.DesireModels(r.labeled("a", "v1"))
	awaitFiles(t, dir+"/a", one)
	r.DesireModels(relabeled)
	wait.For(t, "an empty folder", func() bool { return namesIn(dir) == "" })
	if wrong := difference(reader.FS(), one); wrong != "" {
		t.Errorf("the folder that a reader has opened: %s", wrong)
	}
	wait.For(t, "the end of links and pins", func() bool {
		n.ahead.Add(int64(readTime))
		n.notifyTaskChanged()
		return namesIn(dir+"/../aside") == "" && len(n.store.Pins()) == 0
	})
}

func TestSelectionSurvivesRestart(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*node) error{
		"the Pod ends":     func(n *node) error { return n.ReleaseVolume(selectionTarget) },
		"the node reboots": func(n *node) error { n.restart(0); return n.RestoreVolumes(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			r.Push("v1", peertest.ModelFiles(1))
			r.DesireModels(r.labeled("a", "v1"))
			n := r.newNode()
			dir := n.openSelection(selection.Spec{})
			manifest := n.store.Models()[0].Digest
			r.SetTrackerDown(true)
			n.resumeSelection(map[string]string{})
			n.CheckSelection(selectionTarget, "uid")
			if !slices.Contains(n.store.Pins()[store.Mounted], manifest) {
				t.Error("the model is not pinned")
			}
			n.reach("team.a", StateReady)
			n.ahead.Add(int64(trackerPatience))
			n.awaitNotShown("the tracker")
			if shown, aside := namesIn(dir), namesIn(dir+"/../aside"); shown != "a" || aside != "" {
				t.Errorf("shown: %q, taken out: %q", shown, aside)
			}
			r.SetTrackerDown(false)
			r.DesireModels(r.labeled("b", "v1"))
			wait.For(t, "the next model", func() bool { return namesIn(dir) == "b" })
			err := end(n)
			if left, pins := namesIn(filepath.Join(dir, "../..")), n.store.Pins()[store.Mounted]; err != nil || left != "" || len(pins) > 0 {
				t.Errorf("left: %q, pins: %v, %v", left, pins, err)
			}
		})
	}
}

func TestSelectionWithdrawsDamage(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	r.Push("v1", files)
	r.DesireModels(r.labeled("a", "v1"))
	n := r.newNode(func(c *Config) { c.CheckEvery = priorityInterval })
	dir := n.openSelection(selection.Spec{})
	r.SetFault(peertest.RegistryDown)
	n.harm(n.store.ModelDir(n.store.Models()[0].Digest), resizeTo(1000))
	wait.For(t, "an empty folder", func() bool { return namesIn(dir) == "" })
	r.SetFault(nil)
	awaitFiles(t, dir+"/a", files)

	at := filepath.Join(dir, "a", victim)
	if err := errors.Join(os.Chmod(filepath.Dir(at), 0o755), os.Remove(at)); err != nil {
		t.Fatal(err)
	}
	awaitFiles(t, dir+"/a", files)
}

func TestSelectionNamesBaseModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	adapter := func(base string) map[string][]byte {
		return map[string][]byte{selection.ConfigFile: []byte(`{"base_model_name_or_path":"` + base + `"}`), "weights": {1}}
	}
	r.Push("m", peertest.ModelFiles(1))
	r.Push("right", adapter("o/m"))
	r.Push("wrong", adapter("o/other"))
	r.DesireModels(r.Desired("m"), r.labeled("a", "right"), r.labeled("b", "wrong"))
	n := r.newNode()
	n.mount(csi.Volume{Target: "/pods/2/m/mount", Model: "m", HuggingFaceName: "o/m", Commit: "of-another-pod"})
	opened := make(chan string, 1)
	go func() { opened <- n.openSelection(selection.Spec{BaseModel: "o/m", BaseModelPath: "/at/{commit}"}) }()
	n.reach("team.a", StateReady)
	wait.For(t, "transfers that yield again", func() bool { return !n.Awaited() })
	base := n.mount(csi.Volume{Target: "/pods/1/m/mount", Model: "m", HuggingFaceName: "o/m", Commit: "abc"})
	dir := wait.Receive(t, "the mount", opened)
	awaitFiles(t, dir+"/a", adapter("/at/abc"))
	n.checkTree("team.a", adapter("o/m"))
	n.awaitNotShown(`b: it was trained on "o/other"`)
	if got := namesIn(dir); got != "a" {
		t.Errorf("shown: %q", got)
	}
	pins := len(n.store.Pins()[store.Mounted])
	r.DesireModels(r.labeled("a", "right"))
	wait.For(t, "the release of what was never shown", func() bool { return len(n.store.Pins()[store.Mounted]) == pins-1 })
	n.resumeSelection(map[string]string{"/pods/1/m/mount": base})
	r.DesireModels(r.labeled("c", "right"))
	awaitFiles(t, dir+"/c", adapter("/at/abc"))
}

func TestSelectionWithoutModels(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.DesireModels()
	n := r.newNode()
	dir := n.openSelection(selection.Spec{})
	if err := errors.Join(n.ReleaseVolume(selectionTarget), os.WriteFile(filepath.Dir(dir), nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	if dir := n.openSelection(selection.Spec{}); dir != "" {
		t.Errorf("a folder that cannot be created: %q", dir)
	}
	n.awaitNotShown("stays empty")
	if err := n.ReleaseVolume(selectionTarget); err != nil {
		t.Error(err)
	}
}

func TestSelectionAfterDiskFailure(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.DesireModels(r.labeled("a", "v1"))
	n := r.newNode(func(c *Config) { c.CheckEvery = priorityInterval })
	blocked := filepath.Join(n.dir, "node/volumes.json")
	if err := os.Mkdir(blocked, 0o755); err != nil {
		t.Fatal(err)
	}
	dir := n.openSelection(selection.Spec{})
	n.awaitNotShown("disk is full or fails")
	os.Remove(blocked)
	awaitFiles(t, dir+"/a", peertest.ModelFiles(1))
	if saved, err := n.saved.Volumes(); len(saved) != 2 {
		t.Errorf("saved: %+v, %v", saved, err)
	}
}

// TestSelectionLimit: a model that is shown stays, although its name is the last.
func TestSelectionLimit(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", map[string][]byte{"weights": {1}})
	models := []wire.DesiredModel{r.labeled("z", "v1")}
	r.DesireModels(models...)
	n := r.newNode()
	dir := n.openSelection(selection.Spec{})
	for i := range DefaultMaxSelected {
		models = append(models, r.labeled(fmt.Sprint("a", i), "v1"))
	}
	r.DesireModels(models...)
	wait.For(t, "a full folder", func() bool { return len(strings.Fields(namesIn(dir))) == DefaultMaxSelected })
	n.awaitNotShown("257 models match")
	if got := len(n.Status().Models); got != maxReportedParts {
		t.Errorf("the report has %d models", got)
	}
	if !strings.HasSuffix(namesIn(dir), " z") {
		t.Error("the first model was displaced")
	}
}

func TestSelectionAfterLostState(t *testing.T) {
	t.Parallel()
	n := newRegion(t).newNode()
	for range 2 {
		n.resumeSelection(map[string]string{})
		n.CheckSelection(selectionTarget, "team/pod")
		n.awaitNotShown("does not change until the Pod is created again")
	}
	if err := n.ReleaseVolume(selectionTarget); err != nil || len(n.Status().Problems) > 0 {
		t.Errorf("%v, %v", n.Status().Problems, err)
	}
}
