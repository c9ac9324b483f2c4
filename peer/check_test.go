package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/peertest"
)

// victim is the file that the tests damage.
const victim = "weights/a.safetensors"

func checkOften(c *Config) { c.CheckEvery = 5 * time.Millisecond }
func checkNever(c *Config) { c.CheckEvery = time.Hour }

// harm is something that another program does to the files of a model.
type harm struct {
	name  string
	do    func(tree, file string) error
	cause string
	local bool // the disk still has everything for the repair
}

// rewrite opens a read-only file for writing.
func rewrite(file string, change func(*os.File) error) error {
	if err := os.Chmod(file, 0o644); err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(change(f), f.Close(), touch(file))
}

// touch changes the modification time, however coarse the clock of the file system is.
func touch(file string) error {
	at := time.Now().Add(-time.Hour)
	return os.Chtimes(file, at, at)
}

func overwrite(_, file string) error {
	return rewrite(file, func(f *os.File) error {
		_, err := f.WriteAt([]byte("XXXXXXXX"), 1_000_000)
		return err
	})
}

func resizeTo(size int64) func(_, file string) error {
	return func(_, file string) error { return rewrite(file, func(f *os.File) error { return f.Truncate(size) }) }
}

func replaceKeepingTime(_, file string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	tmp := filepath.Join(filepath.Dir(file), "../../../new")
	return errors.Join(
		os.WriteFile(tmp, make([]byte, info.Size()), 0o444), os.Chtimes(tmp, info.ModTime(), info.ModTime()), os.Rename(tmp, file),
	)
}

func harms() []harm {
	return []harm{
		{"changed", overwrite, `"` + victim + `" has `, false},
		{"cut", resizeTo(1000), victim + `" was cut from 3158073 to 1000 bytes`, false},
		{"grown", resizeTo(4 << 20), victim + `" has grown`, true},
		{"deleted", func(_, file string) error { return os.Remove(file) }, victim + `" is missing`, true},
		{"replaced", replaceKeepingTime, victim + `" was replaced`, true},
		{"link", func(tree, file string) error {
			return errors.Join(os.Symlink("b.safetensors", tree+"/../../link"), os.Rename(tree+"/../../link", file))
		}, victim + `" was replaced`, true},
		{"unreadable", func(_, file string) error { return os.Chmod(file, 0) }, victim + `" has the permissions 0000`, true},
		{"added", func(tree, _ string) error { return os.WriteFile(tree+"/weights/more", nil, 0o444) }, `"weights/more" does not belong`, true},
		{"folder removed", func(tree, _ string) error { return os.RemoveAll(tree + "/weights") }, `"weights`, true},
		{"folder unreadable", func(tree, _ string) error { return os.Chmod(tree+"/weights", 0o700) }, `"weights" has the permissions`, true},
	}
}

// harm damages a model, whose folder is tree.
func (n *node) harm(tree string, do func(tree, file string) error) {
	n.t.Helper()
	peertest.Unlock(n.t, tree)
	if err := do(tree, filepath.Join(tree, victim)); err != nil {
		n.t.Fatal(err)
	}
}

// difference says how a folder differs from files, for an unprivileged reader. It returns "" if it does not.
func difference(root fs.FS, files map[string][]byte) string {
	found := 0
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := entry.Info(); err != nil || info.Mode()&0o004 == 0 {
			return errors.Join(err, fmt.Errorf("%s is unreadable", name))
		}
		if entry.IsDir() {
			return nil
		}
		found++
		got, err := fs.ReadFile(root, name)
		if want, ok := files[name]; err != nil || !ok || !bytes.Equal(got, want) {
			return errors.Join(err, fmt.Errorf("%s is wrong", name))
		}
		return nil
	})
	if err != nil || found != len(files) {
		return fmt.Sprintf("%d of %d files, %v", found, len(files), err)
	}
	return ""
}

// awaitRepair waits until the model is Ready with the right files under its name.
func (n *node) awaitRepair(name string, files map[string][]byte) {
	n.t.Helper()
	wait.Until(n.t, func() error {
		if m := n.model(name); m.State != StateReady {
			return fmt.Errorf("%+v", m)
		}
		if slices.ContainsFunc(n.checker.RecentDamages(), func(d repair.Damage) bool { return !d.Repaired }) {
			return fmt.Errorf("%+v", n.checker.RecentDamages())
		}
		if wrong := difference(os.DirFS(n.tree(name)+"/"), files); wrong != "" {
			return errors.New(wrong)
		}
		return nil
	})
}

// mountAsPod mounts a model, and returns its folder as the Pod sees it: like a mount, it stays with the folder and not
// with its name.
func (n *node) mountAsPod(pod, model string) (string, *os.Root) {
	n.t.Helper()
	dir := n.mount(csi.Volume{Target: "/pods/" + pod, Model: model, Pod: pod})
	root, err := os.OpenRoot(dir)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { root.Close() })
	return dir, root
}

// eachKindOfImage runs a test with a node that has the model "m".
func eachKindOfImage(t *testing.T, test func(t *testing.T, n *node, files map[string][]byte), change ...func(*Config)) {
	t.Helper()
	for _, kind := range []string{"model image", "raw layers", "tar"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r, files := newRegion(t), peertest.ModelFiles(1)
			switch kind {
			case "model image":
				r.Push("m", files)
			case "raw layers":
				delete(files, "empty")
				r.PushRaw("m", files)
			default:
				r.PushTar("m", files)
			}
			r.Desire("m")
			n := r.newNode(change...)
			n.reach("m", StateReady)
			test(t, n, files)
		})
	}
}

// TestDamageUnderRunningPod: the periodic check finds each kind of damage, reports it with the Pod, and the Pod sees the
// right files again.
func TestDamageUnderRunningPod(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		tree, pod := n.mountAsPod("ns/one", "m")
		for i, h := range harms() {
			fetched := n.model("m").RegistryBytes
			n.harm(tree, h.do)
			n.checker.CheckAll(wait.Context(t))
			wait.Until(t, func() error {
				if got := len(n.checker.RecentDamages()); got != i+1 {
					return fmt.Errorf("%s: %d damages", h.name, got)
				}
				return nil
			})
			n.awaitRepair("m", files)
			if d := n.checker.RecentDamages()[i]; d.Model != "m" || !strings.Contains(d.Cause, h.cause) || !slices.Equal(d.Pods, []string{"ns/one"}) {
				t.Errorf("%s: %+v, want the cause %s", h.name, d, h.cause)
			}
			if wrong := difference(pod.FS(), files); wrong != "" {
				t.Errorf("%s: the Pod sees %s", h.name, wrong)
			}
			if again := n.model("m").RegistryBytes - fetched; h.local && again > 0 {
				t.Errorf("%s: %d bytes were fetched again", h.name, again)
			}
		}
		if err := n.ReleaseVolume("/pods/ns/one"); err != nil {
			t.Fatal(err)
		}
		if pods := n.checker.RecentDamages()[0].Pods; len(pods) > 0 {
			t.Errorf("after the Pod has ended: %q", pods)
		}
	}, checkNever)
}

// TestNewPodGetsNoDamage: without any periodic check, a Pod that comes right after the damage gets the right files.
func TestNewPodGetsNoDamage(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		tree := n.allTasks()[0].availableAt()
		for _, h := range harms() {
			n.harm(tree, h.do)
			_, pod := n.mountAsPod("new", "m")
			if wrong := difference(pod.FS(), files); wrong != "" {
				t.Errorf("%s: the Pod sees %s", h.name, wrong)
			}
			if all := n.checker.RecentDamages(); len(all[len(all)-1].Pods) > 0 {
				t.Errorf("%s: the new Pod counts as a reader: %+v", h.name, all)
			}
			if err := n.ReleaseVolume("/pods/new"); err != nil {
				t.Fatal(err)
			}
		}
	}, checkNever)
}

// TestRemovedParts removes more and more of the store.
func TestRemovedParts(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		manifest := n.allTasks()[0].currentImage().Manifest()
		for _, patterns := range [][]string{
			{"models/by-name/m"}, {"models/by-name"}, {"models/[0-9a-f][0-9a-f]*"}, {"blobs/*"}, {"blobs", "models", "records"},
		} {
			for _, pattern := range patterns {
				found, _ := filepath.Glob(filepath.Join(n.dir, "store", pattern))
				for _, name := range found {
					gone := filepath.Join(filepath.Dir(name), "gone") // at once, because the store may still be writing its state
					if err := errors.Join(os.Rename(name, gone), disk.RemoveTree(gone)); err != nil {
						t.Fatal(err)
					}
				}
			}
			wait.Until(t, func() error {
				n.checker.CheckAll(wait.Context(t))
				if err := n.store.CheckModel(wait.Context(t), manifest); err != nil {
					return fmt.Errorf("%s: %w", patterns, err)
				}
				return nil
			})
			n.awaitRepair("m", files)
		}
		n.restart(0)
		n.awaitRepair("m", files)
	}, checkNever)
}

// TestTouchedFiles: files whose content is right cause no download, no report and no withdrawal.
func TestTouchedFiles(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		tree, _ := n.mountAsPod("running", "m")
		before, fetched := snapshot(t, tree), n.model("m").RegistryBytes
		for name := range files {
			if err := touch(filepath.Join(tree, name)); err != nil {
				t.Fatal(err)
			}
		}
		n.mountAsPod("new", "m")
		if m := n.model("m"); m.RegistryBytes != fetched || len(n.checker.RecentDamages()) > 0 || n.checker.Withdrawals(image.ManifestOf(tree)) > 0 {
			t.Errorf("%+v, %+v", m, n.checker.RecentDamages())
		}
		if !maps.EqualFunc(before, snapshot(t, tree), os.SameFile) {
			t.Error("files were replaced")
		}
		n.restart(0) // the new times were saved
		if err := n.store.CheckModel(wait.Context(t), image.ManifestOf(tree)); err != nil {
			t.Errorf("after a restart: %v", err)
		}
	}, checkNever)
}

func snapshot(t *testing.T, dir string) map[string]fs.FileInfo {
	t.Helper()
	all := map[string]fs.FileInfo{}
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil {
			all[name], err = entry.Info()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestCheckWritesNothing(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, _ map[string][]byte) {
		wait.For(t, "the check of all layers", func() bool { return n.transfers.Unchecked() == 0 })
		if err := n.store.Sync(wait.Context(t)); err != nil {
			t.Fatal(err)
		}
		before := snapshot(t, n.dir)
		n.checker.CheckAll(wait.Context(t))
		same := func(a, b fs.FileInfo) bool { return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) }
		if !maps.EqualFunc(before, snapshot(t, n.dir), same) {
			t.Error("the check has changed the node's folder")
		}
	}, checkNever)
}

// holdLayers makes the registry delay the content of layers until release is called.
func (r *region) holdLayers() (release func()) {
	gate := make(chan struct{})
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Header.Get("Range") != "" {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	return func() { close(gate) }
}

// TestCutSharedFile: two models share a file, which is cut short while a Pod has it open. During the repair, new Pods wait,
// and the running Pod reads no zeros. Afterwards, its open file is whole. Further damage during the repair is found too.
func TestCutSharedFile(t *testing.T) {
	t.Parallel()
	r, files, others := newRegion(t), peertest.ModelFiles(1), peertest.ModelFiles(1)
	others["config.json"] = []byte(`{"layers": 3}`)
	r.Push("one", files)
	r.Push("other", others)
	r.Desire("one", "other")
	n := r.newNode(checkOften)
	n.reach("other", StateReady)
	tree, pod := n.mountAsPod("running", "one")
	open, err := pod.Open(victim)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()

	release := r.holdLayers()
	n.harm(tree, func(_, file string) error { return errors.Join(os.Chmod(file, 0o644), os.Truncate(file, 1000)) })
	for _, name := range []string{"one", "other"} {
		if m := n.reach(name, StateFetching); !strings.Contains(m.Error, victim) {
			t.Errorf("during the repair: %+v", m)
		}
	}
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/new", Model: "other"}); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if dir, err := n.AwaitVolume(ended, "/pods/new"); err == nil {
		t.Errorf("during the repair, a new Pod gets %s", dir)
	}
	if got, err := pod.ReadFile(victim); err != nil || !bytes.Equal(got, files[victim][:1000]) {
		t.Errorf("during the repair, the running Pod reads %d bytes, %v", len(got), err)
	}
	n.harm(tree, func(tree, _ string) error {
		return rewrite(tree+"/weights/b.safetensors", func(f *os.File) error { _, err := f.WriteAt([]byte("X"), 700_000); return err })
	})
	release()
	dir, err := n.AwaitVolume(wait.Context(t), "/pods/new")
	if wrong := difference(os.DirFS(dir), others); err != nil || wrong != "" {
		t.Errorf("the new Pod sees %s, %v", wrong, err)
	}
	n.awaitRepair("one", files)
	if got, err := io.ReadAll(open); err != nil || !bytes.Equal(got, files[victim]) {
		t.Errorf("the open file has %d bytes, %v", len(got), err)
	}
}

// unwant makes the node end the task of its only model, which stays on the disk.
func (n *node) unwant(name string) {
	n.t.Helper()
	m := n.region.Desired(name)
	m.AllNodes = false
	n.region.DesireModels(m)
	wait.Until(n.t, func() error {
		for _, blob := range n.store.Blobs() {
			if blob.InUse {
				return errors.New("the model's layers are still in use")
			}
		}
		if len(n.allTasks()) > 0 {
			return errors.New("the task runs")
		}
		return nil
	})
}

// TestUnusedModel: a Pod asks for a model that was damaged while nothing used it.
func TestUnusedModel(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		tree := n.allTasks()[0].availableAt()
		for _, checked := range []bool{false, true} {
			for _, h := range append(harms(), harm{name: "touched", do: func(_, file string) error { return touch(file) }, local: true}) {
				n.unwant("m")
				n.harm(tree, h.do)
				if checked {
					n.checker.CheckAll(wait.Context(t))
					_, err := os.Stat(n.tree("m"))
					if wrong := difference(os.DirFS(n.tree("m")+"/"), files); wrong != "" && (err == nil || h.local && h.name != "grown") {
						t.Errorf("%s: after a check, its name shows %s", h.name, wrong)
					}
				}
				if _, pod := n.mountAsPod("later", "m"); difference(pod.FS(), files) != "" {
					t.Errorf("%s: the Pod sees %s", h.name, difference(pod.FS(), files))
				}
				if err := n.ReleaseVolume("/pods/later"); err != nil {
					t.Fatal(err)
				}
			}
		}
	}, checkNever)
}

// TestDamageWhilePeerIsDown: the Pod that has kept running is reported, and sees the right files again.
func TestDamageWhilePeerIsDown(t *testing.T) {
	t.Parallel()
	r, files := newRegion(t), peertest.ModelFiles(1)
	r.Push("m", files)
	r.Desire("m")
	n := r.newNode(checkNever)
	tree, pod := n.mountAsPod("running", "m")
	for _, h := range harms() {
		if h.name == "grown" {
			continue // no piece is lost, so nothing remembers it
		}
		n.stop()
		n.harm(tree, h.do)
		n.start()
		n.awaitRepair("m", files)
		if all := n.checker.RecentDamages(); len(all) != 1 || !strings.Contains(all[0].Cause, "weights") || len(all[0].Pods) != 1 {
			t.Errorf("%s: %+v", h.name, all)
		}
		if wrong := difference(pod.FS(), files); wrong != "" {
			t.Errorf("%s: the Pod sees %s", h.name, wrong)
		}
	}
}
