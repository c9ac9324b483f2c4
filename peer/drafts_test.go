package peer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// withDrafts lets a node read drafts from the region's registry.
func (r *region) withDrafts(c *Config) {
	c.Registries.Upstreams[peertest.DraftHost] = c.Registries.Upstreams[r.Host()]
}

// awaitDraftHolders waits until the tracker names exactly these addresses.
func (r *region) awaitDraftHolders(reference string, want ...string) {
	r.T.Helper()
	wait.Until(r.T, func() error {
		got, err := r.Control.DraftHolders(wait.Context(r.T), reference)
		if err != nil || !slices.Equal(got, want) {
			return fmt.Errorf("holders %v, %w, want %v", got, err, want)
		}
		return nil
	})
}

// mountAsCache mounts a model as a Pod that names it does.
func (n *node) mountAsCache(name, reference string) {
	n.t.Helper()
	v := csi.Volume{
		Target: "/pods/" + name, Model: name, Image: reference, HuggingFaceName: "o/m", Commit: strings.Repeat("a", 40),
	}
	cache := clientcache.Cache{HuggingFaceName: v.HuggingFaceName, Commit: v.Commit}
	if _, err := n.MakeCache(wait.Context(n.t), n.mount(v), v.Target, cache); err != nil {
		n.t.Fatal(err)
	}
}

// shows reports whether the volume of mountAsCache has the files of this reference.
func (n *node) shows(name, reference string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := n.volumes["/pods/"+name]
	isOfDraft := v.manifest == draft.DigestIn(reference)
	return v.reference == reference && isOfDraft == draft.Is(reference)
}

func (n *node) awaitUnpinned(reference string) {
	n.t.Helper()
	wait.For(n.t, "the end of the pins", func() bool {
		for _, pinned := range n.store.Pins() {
			if slices.Contains(pinned, draft.DigestIn(reference)) {
				return false
			}
		}
		return true
	})
}

// TestModelsShareDraft: the model a changes to its image, while b still has the same draft.
func TestModelsShareDraft(t *testing.T) {
	t.Parallel()
	for name, hasPod := range map[string]bool{"both have a Pod": true, "only the first has a Pod": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, files := newRegion(t), peertest.RawFiles()
			ofDraft := r.PushDraft(files)
			packed := r.Host() + "/" + peertest.Repository + "@" + r.Push("m", files).Digest().String()
			desire := func(a, b string) {
				r.DesireModels(wire.DesiredModel{Name: "a", Reference: a}, wire.DesiredModel{Name: "b", Reference: b})
			}
			desire(ofDraft, ofDraft)
			n := r.newNode(r.withDrafts)
			n.mountAsCache("a", ofDraft)
			if hasPod {
				n.mountAsCache("b", ofDraft)
			}
			r.awaitDraftHolders(ofDraft, n.cfg.Swarm.Addr())

			desire(packed, ofDraft)
			wait.For(t, "the change of a", func() bool { return n.shows("a", packed) })
			if !hasPod {
				n.awaitUnpinned(ofDraft)
			}
			for _, task := range n.allTasks() {
				if err := n.leaveDraft(wait.Context(t), task); err != nil {
					t.Fatal(err)
				}
			}
			if len(n.wholeDrafts()) != 1 || hasPod && !n.shows("b", ofDraft) {
				t.Fatalf("b has lost its draft: the node has %+v", n.store.Models())
			}

			desire(packed, packed)
			wait.For(t, "the end of the draft", func() bool { return !n.hasFolder(draft.DigestIn(ofDraft)) })
			wait.For(t, "the change of b", func() bool { return !hasPod || n.shows("b", packed) })
			n.checkTree("a", files)
		})
	}
}

// TestDraftStaysForAnotherModel: the node knows the draft only by the name of a model that is deleted.
func TestDraftStaysForAnotherModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	reference := r.PushDraft(peertest.RawFiles())
	b := wire.DesiredModel{Name: "b", Reference: reference}
	r.DesireModels(wire.DesiredModel{Name: "a", Reference: reference, AllNodes: true}, b)
	n := r.newNode(r.withDrafts)
	n.reach("a", StateReady)
	if got := n.Status().Unused; !slices.Equal(got, []string{wire.ImageID(reference)}) {
		t.Errorf("the node is no holder of b: it reports %v", got)
	}
	r.DesireModels(b)
	n.awaitUnpinned(reference)

	now, unused := time.Now(), n.unusedModels()
	isKept := func() bool {
		now = now.Add(2 * room.NextQuestion)
		if err := unused.RemoveDeleted(wait.Context(t), now); err != nil {
			t.Fatal(err)
		}
		return len(n.store.Models()) == 1
	}
	for range 5 {
		if !isKept() {
			t.Fatal("the draft of b is removed")
		}
	}
	r.DesireModels()
	wait.For(t, "the end of the draft", func() bool { return !isKept() })
}
