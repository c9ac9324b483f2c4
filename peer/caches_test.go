package peer

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/peertest"
)

// mountCache returns the folders of the model m and of its cache.
func (n *node) mountCache(target string) (tree, cache string) {
	n.t.Helper()
	tree = n.mount(csi.Volume{Target: target, Model: "m"})
	cache, err := n.MakeCache(wait.Context(n.t), tree, target, clientcache.Cache{HuggingFaceName: "o/m", ModelScopeName: "o/m"})
	if err != nil {
		n.t.Fatal(err)
	}
	return tree, cache
}

func TestCacheHasChecksums(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		_, cache := n.mountCache("/pods/1")
		text, err := os.ReadFile(filepath.Join(cache, clientcache.ModelScope.Listing("o/m", "")))
		if err != nil {
			t.Fatal(err)
		}
		l, err := clientcache.ParseListing(text)
		if err != nil || len(l.Files) != len(files) {
			t.Fatalf("%s: %v", text, err)
		}
		n.mu.Lock()
		isModelImage := n.taskOf(n.volumes["/pods/1"]).currentImage().Model != nil
		n.mu.Unlock()
		for name, content := range files {
			got := l.Files[name].SHA256
			mayBeUnknown := !isModelImage && got == "" // a tar does not tell it
			if got != digest.FromBytes(content).Encoded() && !mayBeUnknown {
				t.Errorf("%s has the sha256 %q", name, got)
			}
		}
	})
}

// TestCacheIsRepaired: after damage of the model or of its cache, a subPath shows the node's only copy again.
func TestCacheIsRepaired(t *testing.T) {
	t.Parallel()
	eachKindOfImage(t, func(t *testing.T, n *node, files map[string][]byte) {
		tree, cache := n.mountCache("/pods/1")
		shown := filepath.Join(cache, clientcache.ModelScope.Files("o/m"))
		pod, err := os.OpenRoot(shown)
		if err != nil {
			t.Fatal(err)
		}
		defer pod.Close()
		n.restart(0)
		n.reach("m", StateReady)
		ref := filepath.Join(cache, "models--o--m/refs/main")
		for _, h := range []harm{
			{name: "changed", do: overwrite},
			{name: "cut", do: resizeTo(1000)},
			{name: "replaced", do: replaceKeepingTime},
			{name: "deleted in the cache", do: func(_, _ string) error { return os.Remove(filepath.Join(shown, victim)) }},
			{name: "an empty ref", do: func(_, _ string) error { return resizeTo(0)("", ref) }},
		} {
			peertest.Unlock(t, cache)
			n.harm(tree, h.do)
			wait.Until(t, func() error {
				n.checker.CheckAll(wait.Context(t))
				return n.store.CheckModel(wait.Context(t), image.ManifestOf(tree))
			})
			n.awaitRepair("m", files)
			ofPod, _ := pod.Stat(victim)
			ofNode, _ := os.Stat(filepath.Join(tree, victim))
			commit, _ := os.ReadFile(ref)
			if wrong := difference(pod.FS(), files); wrong != "" || !os.SameFile(ofPod, ofNode) || len(commit) != 40 {
				t.Fatalf("%s: %q, one copy: %t, main is %q", h.name, wrong, os.SameFile(ofPod, ofNode), commit)
			}
		}
	}, checkNever)
}

// TestCacheEndsWithItsVolume: also if the mount has disappeared while the peer was down.
func TestCacheEndsWithItsVolume(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("m", peertest.ModelFiles(1))
	r.Desire("m")
	n := r.newNode()
	tree, kept := n.mountCache("/pods/kept")
	n.mountCache("/pods/kept") // the kubelet repeats a call
	n.mountCache("/pods/lost")
	n.mountCache("/pods/ended")
	n.restart(0)
	err := errors.Join(n.RestoreVolumes(map[string]string{"/pods/kept": tree, "/pods/ended": tree}), n.ReleaseVolume("/pods/ended"))
	left, _ := filepath.Glob(filepath.Join(tree, "..", store.CachesDir, "*"))
	if err != nil || len(left) != 1 || left[0] != filepath.Dir(kept) {
		t.Errorf("left: %q, %v", left, err)
	}
}

// TestCommitOfAnotherVersion: the tracker already names a new image, and the PersistentVolume does not.
func TestCommitOfAnotherVersion(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	m := r.Desired("m")
	old := m.Reference + "@" + digest.FromString("old").String()
	m.Reference, m.AllNodes = m.Reference+"@"+digest.FromString("new").String(), false
	r.DesireModels(m)
	n := r.newNode()
	v := csi.Volume{Target: "/pods/1", Model: "m", Image: old, HuggingFaceName: "o/m", Commit: strings.Repeat("a", 40)}
	if _, err := n.RequestVolume(wait.Context(t), v); err == nil || !strings.Contains(err.Error(), "another version") {
		t.Errorf("the old volume: %v", err)
	}
	v.Image = "another.example.com/m@" + digest.FromString("new").String()
	if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
		t.Errorf("the new volume: %v", err)
	}
}
