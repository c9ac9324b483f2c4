package test

import (
	"testing"

	"github.com/shoal-project/shoal/model"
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
				var into, imported int64
				for _, n := range nodes {
					r.awaitReady(n, "v1")
					into += r.metric(n, `shoal_peer_received_bytes_total{from="registry"}`)
					imported += r.metric(n, "shoal_peer_imported_bytes_total")
				}
				t.Logf("zone %s: %.3f copies entered the zone, %.3f of them from the other zone", z, float64(into+imported)/float64(total), float64(imported)/float64(total))
				if hurried := r.hurriedBytes(largestSize(image), lost, nodes...); imported == 0 || into+imported-hurried > allowed {
					t.Errorf("zone %s: %d bytes from the mirror (%d beside slow nodes) and %d from the other zone, of %d", z, into, hurried, imported, total)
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

func largestSize(image *model.Image) (size int64) {
	for _, l := range image.Layers {
		size = max(size, l.Size)
	}
	return size
}
