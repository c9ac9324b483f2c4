package peer

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// podVolume returns a volume of the model v1 in a folder like the kubelet's.
func podVolume(t *testing.T) (v csi.Volume, podDir string) {
	podDir = t.TempDir()
	return csi.Volume{Target: filepath.Join(podDir, "volumes/kubernetes.io~csi/pv/mount"), Model: "v1", Pod: "ns/server"}, podDir
}

// A cause stays in the report across attempts, for the preload and for the Pod, and ends with the repair.
func TestStuckTransferIsReported(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{stuck.ImageDamaged, stuck.Unreachable} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			img := r.Push("v1", peertest.ModelFiles(1))
			layer := img.Layers[len(img.Layers)-1].Digest
			r.SetFault(peertest.RegistryDown)
			if reason == stuck.ImageDamaged {
				r.SetFault(peertest.WrongByte(layer))
			}
			r.Desire("v1")
			n := r.newNode()
			v, _ := podVolume(t)
			if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
				t.Fatal(err)
			}
			wait.Until(t, func() error {
				n.ahead.Add(int64(stuck.After))
				m, problems := n.model("v1"), n.Status().Problems
				if m.Stuck != reason || !strings.HasSuffix(m.Error, stuck.Remedy(reason)) || len(problems) != 1 ||
					problems[0] != (wire.Problem{Reason: reason, Model: "v1", Pods: v.Pod, Needs: stuck.Needs(reason),
						Message: "the Pod ns/server waits for v1: " + m.Error}) {
					return fmt.Errorf("the report has %+v and %+v", m, problems)
				}
				return nil
			})
			r.SetFault(nil)
			wait.Until(t, func() error { // as the kubelet does
				if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
					return err
				}
				if _, err := n.AwaitVolume(wait.Context(t), v.Target); err != nil {
					return err
				}
				return nil
			})
			if report := n.Status(); report.Models[0].Stuck != "" || len(report.Problems) > 0 {
				t.Errorf("after the repair, the report is %+v", report)
			}
		})
	}
}

// A refusal ends the task, but the Pod goes on waiting.
func TestRefusalIsReported(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	v1 := r.Desired("v1")
	v1.AllNodes = false
	r.DesireModels(v1)
	full, n := r.newNode(func(c *Config) { c.Store = fullStore(t) }), r.newNode()
	for _, c := range []struct {
		name          string
		node          *node
		status        int // of the registry
		reason, words string
		end           func(n *node, v csi.Volume, podDir string) error
	}{
		{"it is mounted", full, 0, stuck.NoRoom, "peer.dir", func(n *node, v csi.Volume, _ string) error { n.NoteAnswer(v, nil); return nil }},
		{"the Pod is deleted", full, 0, stuck.NoRoom, "no room for v1", func(_ *node, _ csi.Volume, dir string) error { return os.Remove(dir) }},
		{"the kubelet stops asking", n, http.StatusForbidden, stuck.ImageRefused, "pullSecret", func(n *node, _ csi.Volume, _ string) error {
			n.ahead.Add(int64(nodereport.RefusalLasts + 1))
			return nil
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r.SetFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: c.status} })
			v, podDir := podVolume(t)
			_, err := c.node.RequestVolume(wait.Context(t), v)
			if err == nil {
				_, err = c.node.AwaitVolume(wait.Context(t), v.Target)
			}
			c.node.NoteAnswer(v, err)
			if err := c.node.ReleaseVolume(v.Target); err != nil {
				t.Fatal(err)
			}
			got := c.node.Status().Problems
			if len(got) != 1 || got[0].Reason != c.reason || got[0].Model != "v1" || got[0].Pods != v.Pod || !strings.Contains(got[0].Message, c.words) {
				t.Errorf("the problems are %+v", got)
			}
			if err := c.end(c.node, v, podDir); err != nil {
				t.Fatal(err)
			}
			if got := c.node.Status().Problems; len(got) > 0 {
				t.Errorf("in the end, the problems are %+v", got)
			}
		})
	}
}

// Running Pods are named even if the repair is quicker than a report.
func TestDamageIsReported(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", map[string][]byte{"weights.bin": slices.Repeat([]byte{1}, 5000)}) // cutting zeros would lose no byte
	r.Desire("v1")
	n := r.newNode()
	v, _ := podVolume(t)
	file := filepath.Join(n.mount(v), "weights.bin")
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(file, 1); err != nil {
		t.Fatal(err)
	}
	n.mount(csi.Volume{Target: "/later", Model: "v1", Pod: "ns/later"})
	got := n.Status().Problems
	if len(got) != 1 || got[0].Reason != stuck.FilesDamaged || got[0].Pods != v.Pod || !strings.Contains(got[0].Message, "weights.bin") {
		t.Errorf("the problems are %+v", got)
	}
	if err := n.ReleaseVolume(v.Target); err != nil {
		t.Fatal(err)
	}
	if got := n.Status().Problems; len(got) > 0 {
		t.Errorf("without the Pod, the problems are %+v", got)
	}
}

// The report tells waiting Pods about their download, and that it has ended while the kubelet pauses.
func TestWaitsAreReported(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	asked, release := holdLayers(r, r.Push("v1", peertest.ModelFiles(1)))
	r.Desire("v1")
	n := r.newNode()
	wait.Receive(t, "a request for a layer", asked)
	image := r.Reference("v1")
	volumes := []csi.Volume{
		{Target: "a", Model: "v1", Pod: "ns/a"}, {Target: "b", Model: "v1", Pod: "ns/b"}, {Target: "c", Image: image, Pod: "ns/c"},
	}
	for _, v := range volumes {
		if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want ...wire.Wait) {
		t.Helper()
		wait.Until(t, func() error {
			if got := n.Status().Waits; !slices.Equal(got, want) {
				return fmt.Errorf("the report has %+v, want %+v", got, want)
			}
			return nil
		})
	}
	wait.Until(t, func() error {
		if n.VolumeProgress("c").Total == 0 {
			return errors.New("the inline volume has no manifest")
		}
		return nil
	})
	n.Status() // the first notice is due some time after a report
	n.ahead.Add(int64(nodereport.FirstNotice))
	const onItsWay = " is on its way to this node: 0 %"
	expect(wire.Wait{Model: "v1", Message: "v1" + onItsWay}, wire.Wait{Pod: "ns/c", Message: image + onItsWay})
	release()
	const here = " is on this node. The kubelet mounts it at its next try, within two minutes"
	expect(wire.Wait{Model: "v1", Arrived: true, Message: "v1" + here}, wire.Wait{Pod: "ns/c", Arrived: true, Message: image + here})
	for _, v := range volumes {
		n.mount(v)
	}
	expect()
}

// TestVolumesAreCounted: reports and metrics say which Pods wait, and for how long they have.
func TestVolumesAreCounted(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.DesireModels(r.Desired("v1"))
	n := r.newNode()
	metrics := prometheus.NewPedanticRegistry()
	metrics.MustRegister(n.Peer.metrics)
	for range 2 { // the kubelet repeats calls
		n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	}
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/2", Model: "v1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/3", Model: "unknown"}); err == nil {
		t.Fatal("an unknown model is accepted")
	}
	status, values := n.Status(), gather(t, metrics)
	if m, d := status.Models[0], status.Disk; m.Pods != 1 || m.WaitingPods != 1 || d.Room <= 0 || d.Size < d.Free {
		t.Errorf("the report is %+v", status)
	}
	var waits dto.Metric
	if err := n.Peer.metrics.Waits.Write(&waits); err != nil || waits.GetHistogram().GetSampleCount() != 1 {
		t.Errorf("the waits are %v, %v", waits.GetHistogram(), err)
	}
	if values["shoal_peer_volume_longest_wait_seconds"] == 0 || values["shoal_peer_volume_refusals_total"] != 1 {
		t.Errorf("the metrics are %v", values)
	}
	n.mount(csi.Volume{Target: "/pods/2", Model: "v1"})
	if got, size := gather(t, metrics)["shoal_peer_mounted_bytes_total"], status.Models[0].Total; got != float64(2*size) || size == 0 {
		t.Errorf("two Pods have mounted %v bytes of a model with %d", got, size)
	}
	if wait := n.longestWait(); wait != 0 {
		t.Errorf("nobody waits, but the longest wait is %s", wait)
	}
}

// TestUsesOutlastRestarts: a node knows when a Pod has last had each model, also if two have one image.
func TestUsesOutlastRestarts(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	ended, lost, preloaded := r.Desired("v1"), r.Desired("v1"), r.Desired("v1")
	ended.Name, lost.Name, preloaded.Name, preloaded.AllNodes = "a.ended", "b.lost", "c.preloaded", true
	r.DesireModels(ended, lost, preloaded)
	n := r.newNode()
	n.reach(preloaded.Name, StateReady)
	n.mount(csi.Volume{Target: "/pods/1/files", Model: ended.Name, Pod: "a/1"})
	n.mount(csi.Volume{Target: "/pods/1/cache", Model: ended.Name, Pod: "a/1"})
	n.mount(csi.Volume{Target: "/pods/2", Model: lost.Name, Pod: "b/2"})
	status := n.Status()
	if want := []wire.Use{{Model: ended.Name, Pods: 1}, {Model: lost.Name, Pods: 1}}; !slices.Equal(status.Uses, want) {
		t.Errorf("with Pods: %+v", status.Uses)
	}
	if size := status.Models[0].Total; status.Disk.Stored != size {
		t.Errorf("%d bytes are stored for an image of %d", status.Disk.Stored, size)
	}

	const day = 24 * time.Hour
	began := time.Now()
	n.ahead.Store(int64(-day))
	if err := errors.Join(n.ReleaseVolume("/pods/1/files"), n.ReleaseVolume("/pods/1/cache")); err != nil {
		t.Fatal(err)
	}
	yesterday := n.Status().Uses[0]
	n.stop()
	n.ahead.Store(0)
	n.start()
	if err := n.RestoreVolumes(nil); err != nil { // the other Pod has ended meanwhile
		t.Fatal(err)
	}
	got := n.Status().Uses
	if len(got) != 2 || got[0] != yesterday || yesterday.Pods != 0 || yesterday.Ended < began.Add(-day).Unix() ||
		yesterday.Ended >= began.Unix() || got[1].Pods != 0 || got[1].Ended < began.Unix() {
		t.Errorf("after the restart: %+v, before it: %+v", got, yesterday)
	}
}
