package peer

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// trusting gives a node a rule for the namespace "team".
func trusting(t *testing.T, mode string, key *signaturetest.Key) func(*Config) {
	return func(c *Config) { c.Signatures = signaturetest.Policy(t, signaturetest.Rule(mode, "team", key)) }
}

// offer makes an image the cluster's model team.m.
func (r *region) offer(img *model.Image) wire.DesiredModel {
	m := wire.DesiredModel{Name: "team.m", Reference: r.Host() + "/" + peertest.Repository + "@" + img.Digest().String()}
	r.DesireModels(m)
	return m
}

func claimIn(pod string) csi.Volume {
	return csi.Volume{Target: "/pods/" + pod, Pod: pod, Model: "team.m"}
}

func inlineIn(pod, image string) csi.Volume {
	return csi.Volume{Target: "/pods/" + pod, Pod: pod, Image: image}
}

// refuses checks that a volume is refused with this reason and these words, and releases it as the driver does.
func (n *node) refuses(v csi.Volume, reason string, words ...string) {
	n.t.Helper()
	_, err := n.RequestVolume(wait.Context(n.t), v)
	if err == nil {
		_, err = n.AwaitVolume(wait.Context(n.t), v.Target)
	}
	if err == nil {
		n.t.Fatalf("%s has got its volume", v.Pod)
	}
	cause := stuck.CauseOf(err, stuck.MountFailed)
	if cause.Reason != reason || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(cause.Message, w) }) {
		n.t.Errorf("%s is refused with %+v, want %s and %q", v.Pod, cause, reason, words)
	}
	if err := n.ReleaseVolume(v.Target); err != nil {
		n.t.Fatal(err)
	}
}

// awaitUnsigned waits until the node reports exactly these running Pods, with this cause.
func (n *node) awaitUnsigned(cause string, pods ...string) {
	n.t.Helper()
	wait.Until(n.t, func() error {
		var named []string
		all := n.Status().Problems
		for _, p := range all {
			if p.Reason == stuck.RunsUnsigned && strings.Contains(p.Message, cause) {
				named = append(named, p.PodNames()...)
			}
		}
		if slices.Sort(named); !slices.Equal(named, pods) {
			return fmt.Errorf("problems %+v, want %q for %q", all, cause, pods)
		}
		return nil
	})
}

func withModelSig(t *testing.T, key *signaturetest.Key) map[string][]byte {
	files := peertest.SmallFiles(1)
	files["model.sig"] = key.ModelSig(t, files)
	return files
}

// eachFormat runs a test with a model that key has signed.
func eachFormat(t *testing.T, test func(t *testing.T, h *neighbourhood, key *signaturetest.Key, m wire.DesiredModel)) {
	for _, format := range []string{"bundle", "tag", "model.sig"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			h, key, files := newNeighbourhood(t), signaturetest.NewKey(t), peertest.SmallFiles(1)
			if format == "model.sig" {
				files = withModelSig(t, key)
			}
			img := h.Push("v1", files)
			switch format {
			case "bundle":
				key.Sign(t, h.Open("v1"), img.Digest())
			case "tag":
				key.SignLegacy(t, h.Open("v1"), img.Digest())
			}
			test(t, h, key, h.offer(img))
		})
	}
}

func TestNothingIsFetchedBeforeItIsSigned(t *testing.T) {
	t.Parallel()
	r, key := newRegion(t), signaturetest.NewKey(t)
	img := r.Push("v1", peertest.SmallFiles(1))
	m := r.offer(img)
	m.AllNodes, m.SignedFor = true, "team"
	r.DesireModels(m)
	r.SetFault(blobFault(img, func(req *http.Request) registryserver.Fault {
		t.Errorf("the node requests %s", req.URL)
		return registryserver.Fault{}
	}))
	n := r.newNode(trusting(t, "enforce", key))
	n.reach(m.Name, StateFailed)
	n.refuses(claimIn("team/a"), stuck.NotSigned, "has no signature", "shoal sign m -n team")
	n.refuses(inlineIn("team/b", r.Reference("v1")), stuck.NotSigned, "cosign sign", m.Reference)
	n.refuses(claimIn("/"), stuck.MountFailed, "podInfoOnMount")
	r.SetFault(nil)
	key.Sign(t, r.Open("v1"), img.Digest())
	n.reach(m.Name, StateReady)
	awaitFiles(t, n.mount(claimIn("team/a")), peertest.SmallFiles(1))
}

// TestPodsNamespaceDecides: a model on the disk, and whatever the tracker says about it, give a Pod nothing.
func TestPodsNamespaceDecides(t *testing.T) {
	t.Parallel()
	r, key, other := newRegion(t), signaturetest.NewKey(t), signaturetest.NewKey(t)
	img := r.Push("v1", peertest.SmallFiles(1))
	other.Sign(t, r.Open("v1"), img.Digest())
	m := r.labeled("m", "v1")
	m.AllNodes, m.SignedFor = true, "free"
	r.DesireModels(m)
	n := r.newNode(func(c *Config) {
		c.Signatures = signaturetest.Policy(t, signaturetest.Rule("enforce", "team", key), signaturetest.Rule("enforce", "other", other))
	})
	n.mount(claimIn("free/a"))
	n.mount(claimIn("other/a"))
	n.refuses(claimIn("team/a"), stuck.NotSigned, "another key", "shoal sign m -n team")
	n.refuses(inlineIn("team/b", m.Reference), stuck.NotSigned, "another key")
	selected := n.openSelection(selection.Spec{})
	if n.awaitNotShown("another key"); namesIn(selected) != "" {
		t.Fatal("a selector shows the model")
	}
	key.Sign(t, r.Open("v1"), img.Digest())
	awaitFiles(t, selected+"/m", peertest.SmallFiles(1))
	n.mount(claimIn("team/a"))
}

// TestNewVolumeChecksAgain: a Pod that starts after the signing does not get the refusal of an earlier check.
func TestNewVolumeChecksAgain(t *testing.T) {
	t.Parallel()
	r, key := newRegion(t), signaturetest.NewKey(t)
	img := r.Push("v1", peertest.SmallFiles(1))
	m := r.labeled("m", "v1")
	m.AllNodes, m.SignedFor = true, "team"
	r.DesireModels(m)
	n := r.newNode(trusting(t, "enforce", key))
	n.reach(m.Name, StateFailed)
	if shown := namesIn(n.openSelection(selection.Spec{})); shown != "" {
		t.Fatalf("the unsigned model is shown as %q", shown)
	}
	n.awaitNotShown("shoal sign m -n team")
	if err := n.ReleaseVolume(selectionTarget); err != nil {
		t.Fatal(err)
	}
	key.Sign(t, r.Open("v1"), img.Digest())
	if shown := namesIn(n.openSelection(selection.Spec{})); shown != "m" {
		t.Errorf("the first mount after the signing shows %q", shown)
	}
}

// TestTwoRulesKeepTheirTasks: only one task can have the model's name. If that changed, both would start again.
func TestTwoRulesKeepTheirTasks(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.offer(r.Push("v1", peertest.SmallFiles(1)))
	n := r.newNode(trusting(t, "warn", signaturetest.NewKey(t)))
	n.mount(claimIn("free/a"))
	n.mount(claimIn("team/a"))
	n.mu.Lock()
	defer n.mu.Unlock()
	for range 100 {
		for _, d := range n.demands() {
			if n.tasks[d.key()] == nil {
				t.Fatalf("%s needs a new task", d.key())
			}
		}
	}
}

func TestSignedModelsInAnOutage(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, h *neighbourhood, key *signaturetest.Key, m wire.DesiredModel) {
		holder := h.join(trusting(t, "enforce", key))
		holder.mount(claimIn("team/a"))
		holder.release(claimIn("team/a"))
		h.SetFault(mirrorAway)
		holder.reboot()
		holder.mount(claimIn("team/b"))
		h.join(trusting(t, "enforce", key)).mount(claimIn("team/c"))

		wary := h.join(trusting(t, "enforce", signaturetest.NewKey(t)))
		if _, err := wary.RequestVolume(wait.Context(t), claimIn("team/d")); err != nil {
			t.Fatal(err)
		}
		if got := wary.reach(m.Name, StateFailed); got.Bytes != 0 {
			t.Errorf("a node with another key believes its neighbour: %+v", got)
		}
	})
}

func TestKeyIsRemoved(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, h *neighbourhood, key *signaturetest.Key, m wire.DesiredModel) {
		n := h.newNode(trusting(t, "enforce", key), checkOften)
		dir := n.mount(claimIn("team/claim"))
		n.mount(inlineIn("team/inline", m.Reference))
		n.restart(0)
		n.reach(m.Name, StateReady)
		n.awaitUnsigned("")

		n.change = append(n.change, trusting(t, "enforce", signaturetest.NewKey(t)))
		n.restart(0)
		n.refuses(claimIn("team/new"), stuck.NotSigned, "another key")
		n.awaitUnsigned("another key", "team/claim", "team/inline")
		h.SetFault(mirrorAway)
		n.restart(0)
		n.refuses(claimIn("team/new"), stuck.NotSigned, "another key", "does not answer")
		n.harm(dir, func(tree, _ string) error { return os.Remove(tree + "/config.json") })
		wait.Until(t, func() error { // the node still looks after the files of the running Pods
			_, err := os.Stat(dir + "/config.json")
			return err
		})
	})
}

func TestRuleThatWarns(t *testing.T) {
	t.Parallel()
	r, key := newRegion(t), signaturetest.NewKey(t)
	img := r.Push("v1", peertest.SmallFiles(1))
	r.offer(img)
	n := r.newNode(trusting(t, "warn", key))
	n.mount(claimIn("team/a"))
	n.mount(claimIn("free/a"))
	n.awaitUnsigned("has no signature", "team/a")
	key.SignLegacy(t, r.Open("v1"), img.Digest())
	n.awaitUnsigned("")
}

func TestSignedImageOfAnotherTool(t *testing.T) {
	t.Parallel()
	r, key := newRegion(t), signaturetest.NewKey(t)
	r.PushTar("v1", peertest.RawFiles())
	n := r.newNode(trusting(t, "enforce", key))
	n.refuses(inlineIn("team/a", r.Reference("v1")), stuck.NotSigned, "has no signature")
	desc, err := r.Open("v1").Resolve(wait.Context(t), "v1")
	if err != nil {
		t.Fatal(err)
	}
	key.Sign(t, r.Open("v1"), desc.Digest)
	awaitFiles(t, n.mount(inlineIn("team/b", r.Reference("v1"))), peertest.RawFiles())
}

func TestModelSigCoversEveryFile(t *testing.T) {
	t.Parallel()
	const weights = "weights/a.safetensors"
	r, key := newRegion(t), signaturetest.NewKey(t)
	n := r.newNode(trusting(t, "enforce", key))
	right, otherWeights := withModelSig(t, key), peertest.SmallFiles(2)[weights]
	for _, c := range []struct {
		tag, file string
		content   []byte
	}{{"added", "model.py", []byte("import os")}, {"missing", "config.json", nil}, {"changed", weights, otherWeights}} {
		files := maps.Clone(right)
		if files[c.file] = c.content; c.content == nil {
			delete(files, c.file)
		}
		r.Push(c.tag, files)
		n.refuses(inlineIn("team/"+c.tag, r.Reference(c.tag)), stuck.NotSigned, "model.sig", c.file)
	}
	if got := n.store.Models(); len(got) != 0 {
		t.Errorf("the node has downloaded %v", got)
	}

	r.pushForgery("changed", digest.FromBytes(otherWeights).String(), digest.FromBytes(right[weights]).String())
	r.DesireModels(wire.DesiredModel{Name: "team.m", Reference: r.Reference("wrong")})
	for range 2 {
		n.refuses(claimIn("team/forged"), stuck.NotSigned, "model.sig", weights)
		n.restart(0)
	}
	if _, err := os.Lstat(n.tree("team.m")); len(n.store.Models()) != 1 || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("want that the forged table gets as far as the hashing, and no name: %v, %v", n.store.Models(), err)
	}
}

// TestHashedFilesAreNotUnpackedAgain: a Pod without a rule names the same manifest where its file table is missing.
func TestHashedFilesAreNotUnpackedAgain(t *testing.T) {
	t.Parallel()
	r, key := newRegion(t), signaturetest.NewKey(t)
	img := r.Push("v1", withModelSig(t, key))
	n := r.newNode(trusting(t, "enforce", key))
	n.mount(inlineIn("team/a", r.Reference("v1")))
	r.SetFault(func(req *http.Request) (fault registryserver.Fault) {
		if peertest.BlobOf(req) == img.Table.Digest.String() {
			fault.Status = http.StatusNotFound
		}
		return fault
	})
	n.refuses(inlineIn("team/b", r.Reference("v1")), stuck.NotSigned)
	n.refuses(inlineIn("free/a", r.Reference("v1")), stuck.Other, "model.sig")
}

// TestSignatureThatCannotBeSaved: it counts during an outage, and is saved when the disk takes it.
func TestSignatureThatCannotBeSaved(t *testing.T) {
	t.Parallel()
	h, key := newNeighbourhood(t), signaturetest.NewKey(t)
	img := h.Push("v1", peertest.SmallFiles(1))
	key.Sign(t, h.Open("v1"), img.Digest())
	key.Sign(t, h.Open("v2"), h.Push("v2", peertest.SmallFiles(2)).Digest())
	h.offer(img)
	n := h.join(trusting(t, "enforce", key))
	blocked := filepath.Join(n.dir, "node/signatures")
	if err := os.WriteFile(blocked, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	n.mount(claimIn("team/a"))
	n.mount(inlineIn("team/other", h.Reference("v2")))
	if err := n.verifier.CheckMounted(n.cfg.Signatures.RuleFor("team"), img.Manifest.Digest); err != nil {
		t.Fatal(err)
	}
	h.SetFault(mirrorAway)
	os.Remove(blocked)
	if err := n.ReleaseVolume(inlineIn("team/other", "").Target); err != nil {
		t.Fatal(err)
	}
	n.release(claimIn("team/a"))
	wait.For(t, "the saved signature", func() bool {
		saved, _ := n.saved.Signatures(img.Manifest.Digest)
		return len(saved.Proofs) == 1
	})
	n.reboot()
	n.mount(claimIn("team/b"))
}
