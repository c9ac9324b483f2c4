package test

import (
	"testing"
)

// The nodes of two zones together read the registry once, and each byte enters a zone once. If a node is killed during the transfer,
// only the bytes that it had are transferred again.
func TestZones(t *testing.T) {
	t.Parallel()
	for name, kill := range map[string]bool{"no failure": false, "one node is killed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 0)
			zones := map[string][]*daemon{}
			for _, z := range []string{"a", "a", "b", "b", "b"} {
				zones[z] = append(zones[z], r.addNode("--zone", z))
			}
			image, files := r.addModel()
			total := imageSize(image)
			allowed, lost := total+total/20, 0
			if kill {
				h := r.holdLargestLayer(image)
				r.setDesired("v1")
				r.awaitHeldPart(image, h, "v1", r.Nodes...)
				victim := zones["a"][0]
				zones["a"] = zones["a"][1:]
				allowed, lost = allowed+total/4, len(image.Layers)
				r.kill(victim)
				h.release()
			} else {
				r.setDesired("v1")
			}
			for z, nodes := range zones {
				r.awaitFiles(image, files, nodes...)
				for _, n := range nodes {
					r.awaitReady(n, "v1")
				}
				got := r.traffic(nodes...)
				t.Logf("zone %s: %+v of %d bytes", z, got, total)
				r.checkShared(got, allowed+r.leasedAgain(largestSize(image), lost))
				if got.imported == 0 {
					t.Errorf("zone %s got nothing from the other zone", z)
				}
			}
			var sent int64
			for _, l := range image.Layers {
				sent += r.upstream.Sent(l.Digest)
			}
			if sent > total*102/100 {
				t.Errorf("the registry sent %d bytes of %d", sent, total)
			}
		})
	}
}
