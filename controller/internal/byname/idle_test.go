package byname

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// newIdleTeam returns a full namespace whose Pods have just ended.
func newIdleTeam(t *testing.T) *team {
	n := newTeam(t)
	n.cfg.MaxIdle = 2
	n.admit("hf://o/a", "hf://o/b", "hf://o/c")
	n.settle(0, 3)
	for i := range n.models {
		n.models[i].Spec.MaxBytes, n.models[i].Status = new(int64(30)), v1alpha1.ModelDistributionStatus{Digest: "packed", Bytes: 30}
	}
	n.pods = nil
	n.settle(0, 3)
	return n
}

// asks checks what the hub is asked to do with the first models.
func (n *team) asks(want ...string) {
	n.t.Helper()
	for i, value := range want {
		if got := n.models[i].Annotations[v1alpha1.IdleAnnotation]; got != value {
			n.t.Fatalf("%s has %q, want %q", n.models[i].Name, got, value)
		}
	}
}

var freedStatus = v1alpha1.ModelDistributionStatus{Phase: v1alpha1.PhaseIdle, Recorded: &v1alpha1.PackedImage{Revision: "r"}}

// TestFreedModels: they count against no limit until a Pod needs them, and their number is bounded.
func TestFreedModels(t *testing.T) {
	n := newIdleTeam(t)
	n.settle(time.Hour, 3)
	n.asks(v1alpha1.IdleUnused, v1alpha1.IdleUnused, v1alpha1.IdleUnused)
	for i := range n.models {
		n.models[i].Status = freedStatus
	}
	n.admit("hf://o/d", "hf://o/e", "hf://o/b", "hf://o/c")
	n.settle(0, 5, "p2 ModelPreparing", "p3 ModelOverLimit")
	n.asks(v1alpha1.IdleUnused, "", v1alpha1.IdleUnused)
	if room := *n.models[1].Spec.MaxBytes; room != 0 {
		t.Errorf("a woken model has %d bytes that nobody has granted", room)
	}

	// Its Pod leaves before it is packed. Only the models without a revision are deleted for that.
	n.models[1].Status.Phase, n.models[1].Status.NeededBytes, n.pods = v1alpha1.PhasePending, 200, nil
	n.settle(0, 5)
	n.settle(time.Hour, 3)
	n.models[1].Status = freedStatus
	if n.settle(0, 2); n.models[0].Spec.ModelName != "b" {
		t.Errorf("%s has stayed", n.models[0].Name)
	}

	n.models[0].Labels = nil // a person keeps it
	n.settle(0, 2)
	n.asks("", v1alpha1.IdleUnused)
	n.cfg.MaxIdle = 0
	n.settle(0, 1)
}

func TestKeptModels(t *testing.T) {
	n := newIdleTeam(t)
	n.models[0].Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{}
	n.admit("hf://o/d")
	n.settle(shortIdleTime, 3, removesUnused)
	n.asks("", v1alpha1.IdleRoomNeeded, "")
	n.models[1].Status.NotFreed = "its source is gone"
	n.settle(0, 3, removesUnused)
	n.models[2].Status.NotFreed = "it is paused"
	n.settle(time.Hour, 3, n.models[0].Name+" (it is preloaded)", n.models[1].Name+" (its source is gone)", "byName.maxModels=4")
	n.asks("", v1alpha1.IdleRoomNeeded, v1alpha1.IdleRoomNeeded)
}

func TestRestoredPodAwaitsItsObject(t *testing.T) {
	n := newTeam(t)
	n.admit("hf://o/a")
	n.pods[0].Labels, n.pods[0].CreationTimestamp = map[string]string{"velero.io/restore-name": "r"}, metav1.NewTime(n.now)
	n.settle(time.Minute, 0, "for the restore")
	n.settle(time.Minute, 1)
}

// TestOnlyTheNeededModelIsFreed: the one that is unused the longest stays if another has to go anyway.
func TestOnlyTheNeededModelIsFreed(t *testing.T) {
	n := newIdleTeam(t)
	n.cfg.MaxModels = 4
	for i, size := range []int64{5, 60, 30} {
		n.models[i].Spec.MaxBytes, n.models[i].Status.Bytes = new(size), size
	}
	n.admit("hf://o/d")
	n.settle(0, 4)
	n.models[3].Status.NeededBytes = 50
	n.settle(shortIdleTime, 4, removesUnused)
	n.asks("", v1alpha1.IdleRoomNeeded, "")
}

// TestUndoImageKeepsItsObject: deleting the object would delete the image before its time.
func TestUndoImageKeepsItsObject(t *testing.T) {
	n := newIdleTeam(t)
	n.settle(time.Hour, 3)
	for i := range n.models {
		n.models[i].Status = freedStatus
	}
	n.cfg.UndoTime, n.models[0].Status.Earlier = time.Hour, []v1alpha1.EarlierImage{{}}
	n.settle(0, 3)
	n.models[0].Status.Earlier[0].UnusedSince = new(metav1.NewTime(n.now))
	n.settle(time.Minute, 3)
	n.settle(time.Hour, 2)
}
