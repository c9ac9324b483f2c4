package member

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestHealthOverTime: restarts of the tracker, of a peer and of the controller neither raise a problem nor hide one.
func TestHealthOverTime(t *testing.T) {
	r := replicaOf(&v1alpha1.PreloadConfig{})
	works := wire.RegionStatus{Mirrors: 1}
	full := wire.Reporters{Count: 1, First: wire.NodeNote{Node: "mirror/a", Message: "raise mirror.storage.size"}}
	has := wire.ModelStatus{MirrorState: "Ready", Wanted: 2, OnDisk: 2}
	silent := wire.ModelStatus{MirrorState: "Ready", Wanted: 2, OnDisk: 1, Silent: 1}
	forgotten := wire.ModelStatus{MirrorState: "Ready", Wanted: 1, OnDisk: 1}
	down := errors.New("down")
	var seen outages
	now := time.Unix(1_700_000_000, 0)
	for _, step := range []struct {
		name    string
		after   time.Duration
		restart bool // of the controller
		region  *wire.RegionStatus
		model   wire.ModelStatus
		err     error
		want    string // the reasons of Ready, Healthy and Preloaded
	}{
		{name: "no state of the region", model: has, want: "Done Done Done"},
		{name: "all is well", region: &works, model: has, want: "Done Done Done"},
		{name: "the tracker restarts", err: down, want: "Done Done Done"},
		{name: "the tracker stays away", after: outageGrace, err: down, want: "Done NoTracker Done"},
		{name: "the controller restarts meanwhile", restart: true, err: down, want: "Done NoTracker Done"},
		{name: "the mirror is full, and passes blobs on", region: &wire.RegionStatus{Mirrors: 1, FullMirrors: full}, model: has, want: "Done MirrorFull Done"},
		{name: "one of two mirrors refuses", region: &wire.RegionStatus{Mirrors: 2, FullMirrors: full, RefusingMirrors: full}, model: has, want: "Done MirrorFull Done"},
		{name: "the only mirror refuses", region: &wire.RegionStatus{Mirrors: 1, FullMirrors: full, RefusingMirrors: full}, model: has, want: "MirrorFull MirrorFull Done"},
		{name: "a new tracker waits for it", region: &wire.RegionStatus{}, model: wire.ModelStatus{Wanted: 2, OnDisk: 2}, want: "MirrorFull MirrorFull Done"},
		{name: "the mirror is lost", region: &wire.RegionStatus{NoMirror: true}, model: has, want: "NoMirror NoMirror Done"},
		{name: "the tracker refuses a node", region: &wire.RegionStatus{Mirrors: 1, RefusedNodes: full}, model: has, want: "Done TooManyNodes Done"},
		{name: "a peer is silent", region: &works, model: silent, want: "Done Done InProgress"},
		{name: "it stays silent", after: outageGrace - silenceNoticed, region: &works, model: silent, want: "Done Done PeersDown"},
		{name: "the tracker forgets it", restart: true, region: &works, model: forgotten, want: "Done Done PeersDown"},
		{name: "it is back", region: &works, model: has, want: "Done Done Done"},
	} {
		if now = now.Add(step.after); step.restart {
			seen = outages{}
		}
		step.model.Reference = r.Spec.Reference
		s := &replicaState{replica: r, hasDriver: true, peers: peerCount{expected: 2}, region: &regionState{
			err: step.err, settled: true, delivery: step.region, models: map[string]wire.ModelStatus{r.Name: step.model},
		}}
		seen.update([]*replicaState{s}, step.err != nil, now)
		s.updateStatus()
		var got []string
		for _, kind := range []string{"Ready", "Healthy", "Preloaded"} {
			got = append(got, apimeta.FindStatusCondition(r.Status.Conditions, kind).Reason)
		}
		if strings.Join(got, " ") != step.want {
			t.Errorf("%s: %v, want %s", step.name, got, step.want)
		}
	}
}

func TestSelectedPeers(t *testing.T) {
	peers := selectedPeers{map[string]bool{"a": true, "b": false, "c": true, "other": false}, map[string]peerCount{}}
	paused := replicaOf(&v1alpha1.PreloadConfig{})
	paused.Spec.Paused = true
	candidates := []string{"a", "b", "c", "without-shoal"}
	got := []peerCount{
		peers.among(replicaOf(&v1alpha1.PreloadConfig{NodeCount: new(int32(1))}), candidates),
		peers.among(replicaOf(&v1alpha1.PreloadConfig{}), candidates),
		peers.among(paused, candidates),
	}
	if diff := cmp.Diff([]peerCount{{1, []string{"b"}}, {3, []string{"b"}}, {}}, got, cmp.AllowUnexported(peerCount{})); diff != "" {
		t.Error(diff)
	}
}
