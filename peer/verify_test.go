package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/peertest"
)

// damage changes a byte of an available file while the registry delivers nothing. It waits until the model is
// withdrawn, lets the registry deliver again, and waits until the model is repaired.
func (n *node) damage(name, file string, files map[string][]byte) {
	n.t.Helper()
	gate := make(chan struct{})
	n.region.SetFault(func(req *http.Request) registryserver.Fault {
		if strings.Contains(req.URL.Path, "/blobs/") {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	peertest.Flip(n.t, filepath.Join(n.tree(name), filepath.FromSlash(file)), 1_000_000)
	m := n.reach(name, StateFetching)
	if !strings.HasPrefix(m.Error, nodereport.ErrDamaged.Error()) || !strings.Contains(m.Error, file) {
		n.t.Errorf("during the repair: %+v", m)
	}
	if _, err := os.Stat(n.tree(name) + "/"); !errors.Is(err, fs.ErrNotExist) {
		n.t.Errorf("the damaged model is still available: %v", err)
	}
	if trees := n.availableTrees(); len(trees) != 0 {
		n.t.Errorf("the damaged model is still kept in memory: %v", trees)
	}
	close(gate)
	n.region.SetFault(nil)
	if m = n.reach(name, StateReady); m.Error != "" {
		n.t.Errorf("after the repair: %+v", m)
	}
	n.checkTree(name, files)
}

func verifyOften(c *Config) { c.VerifyEvery = 5 * time.Millisecond }

func TestVerifyModels(t *testing.T) {
	t.Run("model image", func(t *testing.T) {
		r := newRegion(t)
		files := peertest.ModelFiles(1)
		image := r.Push("v1", files)
		r.Desire("v1")
		n := r.newNode(verifyOften)
		n.reach("v1", StateReady)
		for range 2 {
			before := n.model("v1").RegistryBytes
			n.damage("v1", "weights/a.safetensors", files)
			if again := n.model("v1").RegistryBytes - before; again == 0 || again > 512<<10 {
				t.Errorf("for one wrong byte, %d bytes of %d were fetched again", again, image.Size())
			}
		}
	})
	t.Run("raw layer", func(t *testing.T) {
		t.Parallel()
		r := newRegion(t)
		files := map[string][]byte{"model.gguf": peertest.ModelFiles(1)["weights/a.safetensors"]}
		r.PushRaw("raw", files)
		r.Desire("raw")
		n := r.newNode(verifyOften)
		n.reach("raw", StateReady)
		n.damage("raw", "model.gguf", files)
	})
	t.Run("unpacked file", func(t *testing.T) {
		t.Parallel()
		r := newRegion(t)
		files := map[string][]byte{"weights.bin": peertest.ModelFiles(1)["weights/b.safetensors"]}
		r.PushTar("tar", files)
		r.Desire("tar")
		n := r.newNode(verifyOften)
		n.reach("tar", StateReady)
		peertest.Flip(t, filepath.Join(n.tree("tar"), "weights.bin"), 1000)
		wait.Until(t, func() error {
			got, err := os.ReadFile(filepath.Join(n.tree("tar"), "weights.bin"))
			if err != nil || !bytes.Equal(got, files["weights.bin"]) {
				return fmt.Errorf("the file has %d bytes, and some are wrong: %w", len(got), err)
			}
			return nil
		})
		n.reach("tar", StateReady)
	})
}

// TestUnusedLayerIsVerified: a byte changes on the disk while no model needs the layer. The next model with this layer
// must not contain the wrong byte.
func TestUnusedLayerIsVerified(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	r.Push("v1", files)
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	damaged, err := filepath.EvalSymlinks(filepath.Join(n.tree("v1"), "weights", "a.safetensors"))
	if err != nil {
		t.Fatal(err)
	}
	r.Desire()
	wait.Until(t, func() error {
		for _, blob := range n.store.Blobs() {
			if blob.InUse {
				return errors.New("the model's layers are still in use")
			}
		}
		return nil
	})
	info, err := os.Stat(damaged)
	if err != nil {
		t.Fatal(err)
	}
	peertest.Flip(t, damaged, 1_000_000)
	if err := os.Chtimes(damaged, time.Time{}, info.ModTime()); err != nil { // a failing disk does not update the time
		t.Fatal(err)
	}
	if err := n.verifyAll(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	r.Desire("v1")
	n.reach("v1", StateReady)
	n.checkTree("v1", files)
}

// TestAwaitDamage: a task notices damage that was repaired before it looked. The model's folder may still contain the
// old file.
func TestAwaitDamage(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	task := n.allTasks()[0]
	img := task.currentImage()
	before := task.takeBaseline(img)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := task.awaitDamage(ended, img, before); !errors.Is(err, context.Canceled) {
		t.Errorf("without damage: %v", err)
	}
	peertest.Flip(t, filepath.Join(n.tree("v1"), "weights", "a.safetensors"), 1_000_000)
	if err := n.verifyAll(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if before.layers.Damage(img) == nil || task.availableAt() == "" {
			return errors.New("the model is not repaired")
		}
		return nil
	})
	if _, damaged := errors.AsType[*store.DamageError](task.awaitDamage(wait.Context(t), img, before)); !damaged {
		t.Error("after the repair, the damage is forgotten")
	}
}

// TestLateTaskKeepsOtherName: two models have the same image, and its files are damaged. The second task notices it only
// after the first one has repaired the files. It must not withdraw the repaired files, with the name of the first model.
func TestLateTaskKeepsOtherName(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.PushTar("one", map[string][]byte{"config.json": []byte("{}")})
	other := r.Desired("one")
	other.Name = "other"
	r.DesireModels(r.Desired("one"), other)
	n := r.newNode()
	n.reach("one", StateReady)
	n.reach("other", StateReady)
	manifest := n.allTasks()[0].currentImage().Manifest()
	before := n.checker.Withdrawals(manifest)
	if err := n.checker.Withdraw(manifest, before, &store.DamageError{Problem: "seen by the first task"}); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if names, err := n.store.LinkedNames(manifest); len(names) != 2 {
			return fmt.Errorf("the repaired files have the names %q, %w", names, err)
		}
		return nil
	})
	if err := n.checker.Withdraw(manifest, before, &store.DamageError{Problem: "seen by the second task"}); err != nil {
		t.Fatal(err)
	}
	if names, err := n.store.LinkedNames(manifest); len(names) != 2 || n.checker.Withdrawals(manifest) != before+1 {
		t.Errorf("the second task has withdrawn the repaired files: %q, %v", names, err)
	}
}

// scrub runs all steps of the full check.
func (n *node) scrub() {
	n.t.Helper()
	for _, step := range n.checker.ScrubSteps() {
		if err := step(wait.Context(n.t)); err != nil {
			n.t.Fatal(err)
		}
	}
}

// TestTwoNamesOfDamagedImage: if two models have the same image, both are available after a damaged file was unpacked
// again.
func TestTwoNamesOfDamagedImage(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := map[string][]byte{"config.json": []byte("{}"), "weights": make([]byte, 1<<20)}
	r.PushTar("one", files)
	other := r.Desired("one")
	other.Name = "other"
	r.DesireModels(r.Desired("one"), other)
	n := r.newNode()
	for round := range 10 {
		n.reach("one", StateReady)
		n.reach("other", StateReady)
		damaged := filepath.Join(n.tree("one"), "config.json")
		if err := errors.Join(os.Chmod(damaged, 0o644), os.WriteFile(damaged, []byte("[]"), 0o644)); err != nil {
			t.Fatal(err)
		}
		n.scrub()
		for _, name := range []string{"one", "other"} {
			wait.Until(t, func() error {
				if got, err := os.ReadFile(filepath.Join(n.tree(name), "config.json")); err != nil || string(got) != "{}" {
					return fmt.Errorf("round %d: %s has %q, %w", round, name, got, err)
				}
				return nil
			})
		}
	}
}

// TestScrubAcrossRestarts: a restart keeps the time of the last full check, and an interrupted check continues.
func TestScrubAcrossRestarts(t *testing.T) {
	t.Parallel()
	r, files := newRegion(t), peertest.ModelFiles(1)
	r.Push("v1", files)
	r.Desire("v1")
	n := r.newNode(func(c *Config) { c.VerifyEvery = time.Hour })
	n.reach("v1", StateReady)
	n.stop()
	var first repair.ScrubState
	if err := n.saved.Load(state.ScrubFile, &first); err != nil {
		t.Fatal(err)
	}
	if again := n.checker.LoadScrub(time.Now(), time.Hour); !again.Ended.Equal(first.Ended) {
		t.Errorf("a restart has moved the last check from %v to %v", first.Ended, again.Ended)
	}
	file := filepath.Join(n.tree("v1"), victim)
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	peertest.Flip(t, file, 1_000_000)
	if err := os.Chtimes(file, time.Time{}, info.ModTime()); err != nil {
		t.Fatal(err)
	}
	resume := func(from repair.ScrubState) {
		n.stop()
		if err := n.saved.Save(state.ScrubFile, from); err != nil {
			t.Fatal(err)
		}
		n.start()
		wait.Until(t, func() error {
			var now repair.ScrubState
			if err := n.saved.Load(state.ScrubFile, &now); err != nil || now.After != "" || !now.Ended.After(from.Ended) {
				return fmt.Errorf("the check has not ended: %+v, %w", now, err)
			}
			return nil
		})
	}
	resume(repair.ScrubState{Ended: first.Ended, After: "model"}) // all layers are done
	if n.reach("v1", StateReady); difference(os.DirFS(n.tree("v1")+"/"), files) == "" {
		t.Error("the check has hashed finished layers again")
	}
	resume(repair.ScrubState{Ended: time.Now().Add(-2 * time.Hour)})
	n.awaitRepair("v1", files)
}

// verifyAll hashes everything in the node's store.
func (n *node) verifyAll(ctx context.Context) error {
	for _, blob := range n.cfg.Store.Blobs() {
		if err := n.transfers.VerifyLayer(ctx, blob.Key); err != nil {
			return err
		}
	}
	return nil
}
