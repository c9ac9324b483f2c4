package hub

import (
	"bytes"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/internal/draft"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const draftedSize = 32 << 20

// newDraftSite returns a site with a model that is large enough for a draft, and the object of its annotation.
func newDraftSite(t *testing.T, kind modeluse.Kind) (s *site, md *v1alpha1.ModelDistribution, commit string) {
	s = newSite(t)
	s.cfg.Drafts = Drafts{Relay: new(relay.Relay), Endpoints: []string{s.source.HuggingFace, s.source.ModelScope}}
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
		"its endpoint":      func(s *site, _ *v1alpha1.ModelDistribution) { s.cfg.Drafts.Endpoints = nil },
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
	reference := draft.Reference("uid", "prod/m", image)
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
		"nobody needs it":              {time.Minute, time.Second, shoalv1alpha1.ModelReplicaStatus{}, false},
		"nodes share it":               {time.Minute, time.Minute, shoalv1alpha1.ModelReplicaStatus{Downloading: true}, true},
		"a node never gets to its end": {time.Hour, time.Hour, shoalv1alpha1.ModelReplicaStatus{Downloading: true}, false},
		"the cluster has a problem":    {time.Second, time.Second, shoalv1alpha1.ModelReplicaStatus{DraftProblem: "no"}, false},
	} {
		o := withDraft(func(o *observed, status *shoalv1alpha1.ModelReplicaStatus) {
			o.packed, o.clusters[0].otherImage, o.draft.traffic.Last, *status = image, true, now.Add(-tc.lastByte), tc.status
		})
		o.decideDraft(&v1alpha1.ModelDistribution{Status: v1alpha1.ModelDistributionStatus{Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionPackaged, Reason: conditions.ReasonDone, LastTransitionTime: metav1.NewTime(now.Add(-tc.packed))},
		}}})
		if o.draft.isKept != tc.isKept || o.clusters[0].otherImage == tc.isKept {
			t.Errorf("%s: kept: %t, %+v", name, o.draft.isKept, o.clusters[0])
		}
	}
}

func TestWhenADraftIsGivenUp(t *testing.T) {
	for name, tc := range map[string]struct {
		offered time.Duration // ago
		sent    int64
		want    bool
	}{
		"the problem may be from before a restart": {time.Second, 0, false},
		"an earlier release fetches nothing":       {time.Minute, 0, true},
		"an outage in the middle":                  {time.Minute, 50, false},
		"all was sent in vain":                     {time.Minute, 100, true},
	} {
		o := withDraft(func(o *observed, status *shoalv1alpha1.ModelReplicaStatus) {
			o.draft.isWanted, status.DraftProblem = true, "it fails"
			o.draft.traffic = relay.Traffic{Since: now.Add(-tc.offered), Bytes: tc.sent}
		})
		var status v1alpha1.ModelDistributionStatus
		if describeDraft(o, &status); status.Draft.GivenUp != tc.want || (status.Draft.Digest == "") != tc.want {
			t.Errorf("%s: %+v", name, status.Draft)
		}
	}
}
