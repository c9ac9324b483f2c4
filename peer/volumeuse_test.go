package peer

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestVolumesAreCounted: reports and metrics say which Pods wait, and for how long they have.
func TestVolumesAreCounted(t *testing.T) {
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.DesireModels(r.Desired("v1"))
	n := r.newNode()
	metrics := prometheus.NewPedanticRegistry()
	metrics.MustRegister(n.Peer.metrics)
	for range 2 { // the kubelet repeats calls
		n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	}
	if _, err := n.RequestVolume(t.Context(), csi.Volume{Target: "/pods/2", Model: "v1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.RequestVolume(t.Context(), csi.Volume{Target: "/pods/3", Model: "unknown"}); err == nil {
		t.Fatal("an unknown model is accepted")
	}
	status, values := n.Status(), gather(t, metrics)
	if m, d := status.Models[0], status.Disk; m.Pods != 1 || m.WaitingPods != 1 || d.Room <= 0 || d.Size < d.Free {
		t.Errorf("the report is %+v", status)
	}
	var waits dto.Metric
	if err := n.Peer.metrics.waits.Write(&waits); err != nil || waits.GetHistogram().GetSampleCount() != 1 {
		t.Errorf("the waits are %v, %v", waits.GetHistogram(), err)
	}
	if values["shoal_peer_volume_longest_wait_seconds"] == 0 || values["shoal_peer_volume_refusals_total"] != 1 {
		t.Errorf("the metrics are %v", values)
	}
	n.mount(csi.Volume{Target: "/pods/2", Model: "v1"})
	if wait := n.longestWait(); wait != 0 {
		t.Errorf("nobody waits, but the longest wait is %s", wait)
	}
}
