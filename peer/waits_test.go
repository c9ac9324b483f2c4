package peer

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The report tells waiting Pods about their download, and that it has ended while the kubelet pauses.
func TestWaitsAreReported(t *testing.T) {
	r := newRegion(t)
	asked, release := holdLayers(r, r.Push("v1", peertest.ModelFiles(1)))
	r.Desire("v1")
	n := r.newNode()
	<-asked
	image := r.Reference("v1")
	volumes := []csi.Volume{
		{Target: "a", Model: "v1", Pod: "ns/a"}, {Target: "b", Model: "v1", Pod: "ns/b"}, {Target: "c", Image: image, Pod: "ns/c"},
	}
	for _, v := range volumes {
		if _, err := n.RequestVolume(t.Context(), v); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want ...wire.Wait) {
		t.Helper()
		peertest.Until(t, func() string {
			if got := n.Status().Waits; !slices.Equal(got, want) {
				return fmt.Sprintf("the report has %+v, want %+v", got, want)
			}
			return ""
		})
	}
	peertest.Until(t, func() string {
		if n.VolumeProgress("c").Total == 0 {
			return "the inline volume has no manifest"
		}
		return ""
	})
	n.Status() // the first notice is due some time after a report
	n.ahead.Add(int64(firstNotice))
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

func TestNoticesAreRare(t *testing.T) {
	var n notice
	var got []string
	for s := range int64(200) {
		n = n.next("m", csi.Progress{Bytes: (100 + s) << 30, Total: 400 << 30}, time.Unix(s, 0))
		got = append(got, n.message)
	}
	want := []string{"", "m is on its way to this node: 27 %, 1 GiB/s, 5 min left", "m is on its way to this node: 57 %, 1 GiB/s, 3 min left"}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
