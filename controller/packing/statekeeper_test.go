package packing

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
)

const keptKey = "pack_" + hexA + "_" + hexB + ".json"

// keptCluster is an API server with one ModelDistribution, whose UID is "uid".
type keptCluster struct {
	client.Client
	t       *testing.T
	md      *v1alpha1.ModelDistribution
	updates int   // each write begins with one
	refusal error // of updates
	failAt  int   // the number of one update that fails
}

func newKeptCluster(t *testing.T) *keptCluster {
	c := &keptCluster{t: t, md: &v1alpha1.ModelDistribution{}}
	c.md.Namespace, c.md.Name, c.md.UID = "team", "model", "uid"
	scheme := runtime.NewScheme()
	c.check(errors.Join(corev1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)))
	update := func(ctx context.Context, inner client.WithWatch, o client.Object, _ ...client.UpdateOption) error {
		c.updates++
		if c.refusal != nil {
			return c.refusal
		}
		if c.failAt == c.updates {
			return errors.New("the Pod is killed")
		}
		if err := checkState(o.(*corev1.ConfigMap).BinaryData); err != nil { // an API server refuses more than 1 MiB
			return err
		}
		return inner.Update(ctx, o)
	}
	c.Client = fake.NewClientBuilder().WithScheme(scheme).WithObjects(c.md).
		WithInterceptorFuncs(interceptor.Funcs{Update: update}).Build()
	return c
}

func (c *keptCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// newPod returns a keeper with an empty folder.
func (c *keptCluster) newPod() *StateKeeper {
	return &StateKeeper{Client: c, APIServer: c, Namespace: "shoal", Dir: c.t.TempDir()}
}

// work writes progress as a packing would.
func (c *keptCluster) work(k *StateKeeper, progress string) {
	dir := filepath.Join(k.Dir, "uid")
	c.check(os.MkdirAll(dir, 0o755))
	c.check(writeState(dir, map[string][]byte{keptKey: []byte(progress)}))
}

// expect checks the progress that k has after Restore.
func (c *keptCluster) expect(k *StateKeeper, want string) {
	c.t.Helper()
	c.check(k.Restore(c.t.Context()))
	state, err := readState(filepath.Join(k.Dir, "uid"), maxKeptBytes)
	c.check(err)
	if diff := cmp.Diff(want, string(state[keptKey])); diff != "" {
		c.t.Errorf("progress (-want +got):\n%s", diff)
	}
}

func TestStateKeeperWritesRarely(t *testing.T) {
	c := newKeptCluster(t)
	k := c.newPod()
	for _, step := range []struct {
		name, progress, restored string
		updates                  int
	}{
		{"new work may be short", "1", "", 0},
		{"it has lasted for a round", "2", "2", 1},
		{"nothing has changed", "2", "2", 1},
		{"it goes on", "3", "3", 2},
	} {
		c.work(k, step.progress)
		c.check(k.Save(t.Context(), false))
		c.expect(c.newPod(), step.restored)
		if c.updates != step.updates {
			t.Errorf("%s: %d writes, want %d", step.name, c.updates, step.updates)
		}
	}
}

// TestStateKeeperLargeFile: the piece hashes of 140 GB in one file are nine times as large as a ConfigMap.
func TestStateKeeperLargeFile(t *testing.T) {
	const hashesKey = "pack_" + hexA + "_" + hexB + ".hashes"
	hashes := make([]byte, 140_000_000_000/model.HashLayerPiece*sha256.Size)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(hashes) // never fails
	c := newKeptCluster(t)
	k := c.newPod()
	packUpTo := func(length int) {
		c.work(k, strconv.Itoa(length))
		c.check(writeState(filepath.Join(k.Dir, "uid"), map[string][]byte{hashesKey: hashes[:length]}))
	}
	expectHashes := func(length int) {
		t.Helper()
		next := c.newPod()
		c.expect(next, strconv.Itoa(length))
		state, err := readState(filepath.Join(next.Dir, "uid"), maxKeptBytes)
		c.check(err)
		if !bytes.HasPrefix(state[hashesKey], hashes[:length]) {
			t.Errorf("the next Pod has %d bytes of hashes, which do not begin with the %d that it needs", len(state[hashesKey]), length)
		}
	}
	saved := len(hashes) - 2*pageBytes
	packUpTo(saved)
	c.check(k.Save(t.Context(), true))
	expectHashes(saved)

	// Three ConfigMaps with hashes change. Until the last write, the earlier position stays usable.
	packUpTo(len(hashes))
	c.updates, c.failAt = 0, 2
	for range 3 {
		if err := k.Save(t.Context(), false); err == nil {
			t.Fatal("Save hides a failed write")
		}
		expectHashes(saved)
		c.updates = 0
	}
	c.check(k.Save(t.Context(), false))
	if c.updates != 1 {
		t.Errorf("%d writes, want only that of the position", c.updates)
	}
	expectHashes(len(hashes))

	c.check(os.RemoveAll(filepath.Join(k.Dir, "uid", "pack")))
	c.check(k.Save(t.Context(), false))
	var left corev1.ConfigMapList
	c.check(c.List(t.Context(), &left))
	if len(left.Items) > 0 {
		t.Errorf("%d ConfigMaps are left after the packing", len(left.Items))
	}
}

func TestStateKeeperAfterASave(t *testing.T) {
	for name, then := range map[string]func(context.Context, *keptCluster, *StateKeeper){
		"a folder that has survived is newer": func(_ context.Context, c *keptCluster, _ *StateKeeper) {
			restarted := c.newPod()
			c.work(restarted, "2")
			c.expect(restarted, "2")
		},
		"finished work is deleted": func(ctx context.Context, c *keptCluster, k *StateKeeper) {
			c.check(os.RemoveAll(filepath.Join(k.Dir, "uid", "pack")))
			c.check(k.Save(ctx, false))
			c.expect(c.newPod(), "")
		},
		"the next Pod deletes an orphan": func(ctx context.Context, c *keptCluster, _ *StateKeeper) {
			c.check(c.Delete(ctx, c.md))
			c.check(c.newPod().Save(ctx, false))
			c.expect(c.newPod(), "")
		},
		"a failed save is repeated": func(ctx context.Context, c *keptCluster, k *StateKeeper) {
			c.work(k, "2")
			c.refusal = errors.New("over quota")
			if err := k.Save(ctx, false); !errors.Is(err, c.refusal) {
				c.t.Errorf("Save returned %v", err)
			}
			c.refusal = nil
			c.check(k.Save(ctx, false))
			c.expect(c.newPod(), "2")
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newKeptCluster(t)
			k := c.newPod()
			c.work(k, "1")
			c.check(k.Save(t.Context(), true))
			c.expect(c.newPod(), "1")
			then(t.Context(), c, k)
		})
	}
}

// TestStateKeeperIgnoresUsers: users can write ConfigMaps of their namespace, and the state of their Job.
func TestStateKeeperIgnoresUsers(t *testing.T) {
	c := newKeptCluster(t)
	jobs := Jobs{cfg: JobConfig{Namespace: "shoal"}}
	ofUser := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Namespace: "team", Name: keptPrefix + "uid", Labels: map[string]string{keptLabel: "uid"},
	}}
	for _, forged := range []*corev1.ConfigMap{jobs.stateConfigMap(c.md), ofUser} {
		forged.BinaryData = map[string][]byte{keptKey: []byte("forged")}
		c.check(c.Create(t.Context(), forged))
	}
	for _, namespace := range []string{"shoal", ""} {
		k := c.newPod()
		k.Namespace = namespace
		c.expect(k, "")
	}
}
