package hub

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const draftedSize = 32 << 20

// newDraftSite returns a site with a model that is large enough for a draft, and the object of its annotation.
func newDraftSite(t *testing.T, kind modeluse.Kind) (s *site, md *v1alpha1.ModelDistribution, commit string) {
	s = newSite(t)
	s.cfg.Drafts = Drafts{Relay: new(relay.Relay)}
	commit = s.source.Commit(siteModel, map[string][]byte{siteWeights: bytes.Repeat([]byte("w"), draftedSize), "notes.txt": []byte("notes")})
	if md = s.named(kind); kind == modeluse.ModelScope {
		md.Spec.ModelSource.ModelScope.Endpoint = v1alpha1.Endpoint(s.source.ModelScope)
	}
	md.Spec.MaxBytes = new(int64(1 << 30))
	return s, md, commit
}

// drafting creates an object, and returns it when the hub has decided about its draft.
func (s *site) drafting(from *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
	s.t.Helper()
	md := s.create(from)
	for range 10 {
		if s.step(md); md.Status.Draft != nil {
			return md
		}
	}
	s.t.Fatalf("no status.draft: %+v", md.Status)
	return nil
}

func (s *site) offers(md *v1alpha1.ModelDistribution) bool {
	return !s.cfg.Drafts.Relay.Traffic(string(md.UID)).Since.IsZero()
}

// TestPackingKeepsTheDraftsCommit: Pods may have got that commit, so a restarted hub does not follow the branch.
func TestPackingKeepsTheDraftsCommit(t *testing.T) {
	for _, kind := range []modeluse.Kind{modeluse.HuggingFace, modeluse.ModelScope} {
		t.Run(string(kind), func(t *testing.T) {
			s, from, commit := newDraftSite(t, kind)
			md := s.drafting(from)
			if d := md.Status.Draft; d.Revision != commit || d.Digest == "" || d.Bytes != draftedSize+5 || !s.offers(md) {
				t.Fatalf("%+v", d)
			}
			if sent := s.source.Sent(siteWeights); sent > 1<<20 {
				t.Errorf("the draft has read %d bytes of the weights", sent)
			}
			s.commit("b")
			s.restart()
			s.settle(md)
			if s.has(md, commit, ""); md.Status.Draft != nil || s.offers(md) {
				t.Errorf("the draft stays: %+v", md.Status.Draft)
			}
		})
	}
}

// TestDraftsCommitIsLost: Pods may have got its files, so later ones get no others.
func TestDraftsCommitIsLost(t *testing.T) {
	for name, hasOtherFiles := range map[string]bool{"other files": true, "the same files": false} {
		t.Run(name, func(t *testing.T) {
			s, from, drafted := newDraftSite(t, modeluse.HuggingFace)
			md := s.drafting(from)
			if hasOtherFiles {
				s.commit("b")
			}
			present := s.source.Squash(siteModel)
			s.restart()
			if s.settle(md); hasOtherFiles {
				s.needsRefresh(md, drafted, present)
			}
			s.has(md, present, "")
		})
	}
}

func TestModelsWithoutDraft(t *testing.T) {
	for why, change := range map[string]func(*site, *v1alpha1.ModelDistribution){
		"smaller than":      func(s *site, _ *v1alpha1.ModelDistribution) { s.commit("a") },
		"is off":            func(s *site, _ *v1alpha1.ModelDistribution) { s.cfg.Drafts = Drafts{Off: "it is off"} },
		"its endpoint":      func(s *site, _ *v1alpha1.ModelDistribution) { s.packer.Catalog.Endpoints = nil },
		"gated":             func(s *site, _ *v1alpha1.ModelDistribution) { s.source.Restrict(siteModel, modelhubtest.Gated) },
		"it cannot be made": func(_ *site, md *v1alpha1.ModelDistribution) { md.Spec.MaxBytes = new(int64(1 << 20)) },
		"image volumes":     func(_ *site, md *v1alpha1.ModelDistribution) { md.Spec.Targets.Clusters.Volume = v1alpha1.VolumeImage },
		"preloaded": func(_ *site, md *v1alpha1.ModelDistribution) {
			md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{}
		},
		"model-00002-of-00002": func(s *site, _ *v1alpha1.ModelDistribution) {
			s.source.Commit(siteModel, map[string][]byte{
				"model-00001-of-00002.bin":     make([]byte, draftedSize),
				"pytorch_model.bin.index.json": []byte(`{"weight_map":{"a":"model-00001-of-00002.bin","b":"model-00002-of-00002.bin"}}`),
			})
		},
	} {
		t.Run(why, func(t *testing.T) {
			s, from, _ := newDraftSite(t, modeluse.HuggingFace)
			change(s, from)
			if d := s.drafting(from).Status.Draft; d.Digest != "" || !strings.Contains(d.NotUsed, why) {
				t.Errorf("%+v", d)
			}
		})
	}
}

// withDraft returns what is observed of a cluster that has had a draft of 100 bytes for a minute.
func withDraft(change func(*observed, *shoalv1alpha1.ModelReplicaStatus)) observed {
	reference := draft.Reference("id", image)
	r := &shoalv1alpha1.ModelReplica{}
	o := observed{now: now, clusters: []observedCluster{{name: "hub", chosen: true, hasReplica: true, replica: r, reference: reference}}}
	o.draft = observedDraft{
		applies: true, reference: reference, saved: v1alpha1.DraftStatus{Revision: "abc", Digest: image, Bytes: 100},
		traffic: relay.Traffic{Since: now.Add(-time.Minute)},
	}
	change(&o, &r.Status)
	return o
}

func TestWhenADraftIsReplaced(t *testing.T) {
	for name, tc := range map[string]struct {
		lastByte, packed time.Duration // ago
		status           shoalv1alpha1.ModelReplicaStatus
		isKept           bool
	}{
		"it is being sent":             {time.Second, time.Hour, shoalv1alpha1.ModelReplicaStatus{}, true},
		"its Pods run":                 {time.Second, time.Second, shoalv1alpha1.ModelReplicaStatus{}, false},
		"nobody needs it":              {time.Minute, time.Second, shoalv1alpha1.ModelReplicaStatus{}, false},
		"nodes share it":               {time.Minute, time.Minute, shoalv1alpha1.ModelReplicaStatus{Downloading: true}, true},
		"a node never gets to its end": {time.Hour, time.Hour, shoalv1alpha1.ModelReplicaStatus{Downloading: true}, false},
		"the cluster has a problem":    {time.Second, time.Second, shoalv1alpha1.ModelReplicaStatus{DraftProblem: "no"}, false},
	} {
		o := withDraft(func(o *observed, status *shoalv1alpha1.ModelReplicaStatus) {
			o.packed, o.clusters[0].otherImage, o.draft.traffic.Last, *status = image, true, now.Add(-tc.lastByte), tc.status
		})
		o.hasWaitingPod = name != "its Pods run"
		o.decideDraft(&v1alpha1.ModelDistribution{Status: v1alpha1.ModelDistributionStatus{Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionPackaged, Reason: conditions.ReasonDone, LastTransitionTime: metav1.NewTime(now.Add(-tc.packed))},
		}}})
		if o.draft.isKept != tc.isKept || o.clusters[0].otherImage == tc.isKept {
			t.Errorf("%s: kept: %t, %+v", name, o.draft.isKept, o.clusters[0])
		}
	}
}

// TestWhenThePackingWaits: it reads the source only if no node is likely to get the files.
func TestWhenThePackingWaits(t *testing.T) {
	const never = 0
	for name, tc := range map[string]struct {
		state             shoalv1alpha1.DraftState
		offered, lastByte time.Duration // ago
		isRefused, waits  bool
	}{
		"the cluster has not chosen yet":       {"", 30 * time.Second, never, false, true},
		"the cluster never reports":            {"", time.Hour, never, false, false},
		"a node may still be chosen":           {shoalv1alpha1.DraftUnwanted, time.Second, never, false, true},
		"the Pod is not steered":               {shoalv1alpha1.DraftUnwanted, 3 * time.Second, never, false, false},
		"another namespace's node fetches it":  {shoalv1alpha1.DraftUnwanted, time.Hour, 5 * time.Second, false, true},
		"a node fetches it":                    {shoalv1alpha1.DraftFetching, time.Hour, time.Second, false, true},
		"the mirror starts":                    {shoalv1alpha1.DraftFetching, 50 * time.Second, never, false, true},
		"the mirror never reaches the hub":     {shoalv1alpha1.DraftFetching, 2 * time.Minute, never, false, false},
		"an outage in the middle":              {shoalv1alpha1.DraftFetching, time.Hour, 5 * time.Minute, false, true},
		"an outage without an end":             {shoalv1alpha1.DraftFetching, time.Hour, 20 * time.Minute, false, false},
		"the source refuses the namespace now": {shoalv1alpha1.DraftFetching, time.Hour, time.Second, true, false},
		"a node has it":                        {shoalv1alpha1.DraftDelivered, time.Hour, time.Second, false, false},
	} {
		d := observedDraft{state: tc.state, traffic: relay.Traffic{Since: now.Add(-tc.offered), IsRefused: tc.isRefused}}
		if tc.lastByte != never {
			d.traffic.Last = now.Add(-tc.lastByte)
		}
		if d.isOnItsWay(now) != tc.waits {
			t.Errorf("%s: the packing should wait: %t", name, tc.waits)
		}
	}
}

func TestWhenADraftIsGivenUp(t *testing.T) {
	for name, tc := range map[string]struct {
		state        shoalv1alpha1.DraftState
		sent, packed int64 // of 100 bytes
		want         bool
	}{
		"the region has no mirror":            {shoalv1alpha1.DraftFetching, 0, 0, false},
		"an outage in the middle":             {shoalv1alpha1.DraftFetching, 50, 90, false},
		"some bytes were sent twice":          {shoalv1alpha1.DraftFetching, 150, 0, false},
		"a file is wrong":                     {shoalv1alpha1.DraftWrong, 100, 0, true},
		"a node may still come":               {shoalv1alpha1.DraftUnwanted, 0, 40, false},
		"a node would get the layers sooner":  {shoalv1alpha1.DraftUnwanted, 0, 60, true},
		"the packing reads it from that node": {shoalv1alpha1.DraftDelivered, 100, 60, false},
	} {
		o := withDraft(func(o *observed, _ *shoalv1alpha1.ModelReplicaStatus) {
			o.draft.isWanted, o.draft.state, o.draft.problem, o.draft.traffic.Bytes = true, tc.state, "it fails", tc.sent
			o.packing = operationState{Running: true, Progress: packing.Progress{Done: tc.packed, Total: 100}}
		})
		var status v1alpha1.ModelDistributionStatus
		if describeDraft(o, &status); status.Draft.GivenUp != tc.want || (status.Draft.Digest == "") != tc.want {
			t.Errorf("%s: %+v", name, status.Draft)
		}
	}
}

// TestDraftWhileTheRegistryIsAway: the draft also finds the size, which the namespace's limit needs first.
func TestDraftWhileTheRegistryIsAway(t *testing.T) {
	s, from, commit := newDraftSite(t, modeluse.HuggingFace)
	s.packer.Registries.BuiltIn = nil // any request fails
	s.builtIn.current.Store(&builtInState{enabled: true})
	from.Spec.MaxBytes = new(int64)
	md := s.create(from)
	if s.settle(md); md.Status.NeededBytes != 0 {
		t.Fatal("a registry that is starting for the first time may have the commit of a lost cluster")
	}
	s.builtIn.current.Store(&builtInState{enabled: true, run: "earlier"})
	if s.settle(md); md.Status.NeededBytes != draftedSize+5 {
		t.Fatalf("%+v", md.Status)
	}
	md.Spec.MaxBytes = new(md.Status.NeededBytes)
	must(t, s.client.Update(t.Context(), md))
	if s.settle(md); !s.offers(md) || md.Status.Draft.Revision != commit || md.Status.NeededBytes != 0 {
		t.Fatalf("%+v", md.Status)
	}
}

// TestDraftWhenThereIsRoom: a model does not have to wait for its packing because it came last.
func TestDraftWhenThereIsRoom(t *testing.T) {
	s, from, _ := newDraftSite(t, modeluse.HuggingFace)
	s.packer.Registries.BuiltIn = nil // so the packing does not end
	s.builtIn.current.Store(&builtInState{enabled: true, run: "earlier"})
	first, offers := s.drafting(from), s.cfg.Drafts.Relay
	made := s.drafts.state(operationKey{first.UID, draftOperation}).Result.(draftResult).draft
	for i := 0; offers.Offer(fmt.Sprint(i), made) == nil; {
		i++
	}
	from.Namespace = "late"
	late := s.drafting(from)
	if d := late.Status.Draft; d.Digest != "" || !strings.Contains(d.NotUsed, relay.ErrFull.Error()) {
		t.Fatalf("%+v", d)
	}
	offers.Withdraw("0")
	if s.settle(late); late.Status.Draft.Digest == "" || !s.offers(late) {
		t.Fatalf("%+v", late.Status.Draft)
	}
}

// TestChangedSpecDoesNotUseAnotherDraft: a liar has the manifest of a gated model, and then names that model.
func TestChangedSpecDoesNotUseAnotherDraft(t *testing.T) {
	s, from, _ := newDraftSite(t, modeluse.HuggingFace)
	md := s.drafting(from)
	for model, want := range map[v1alpha1.ModelHubName]bool{siteModel: true, "Acme/Gated": false} {
		md.Spec.ModelSource.HuggingFace.Model = model
		o := observed{isForPods: true, builtIn: observedBuiltIn{isTarget: true}}
		if s.observeDraft(t.Context(), md, &o); o.draft.isOffered() != want {
			t.Errorf("%s: offered: %t", model, !want)
		}
	}
}
