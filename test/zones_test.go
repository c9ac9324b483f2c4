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
			r := newPatientRegion(t, 0)
			zones := map[string][]*daemon{}
			for _, z := range []string{"a", "a", "b", "b", "b"} {
				zones[z] = append(zones[z], r.addNode("--zone", z))
			}
			image, files := r.addModel()
			total := imageSize(image)
			percent := int64(105)
			if kill {
				h := r.holdLargestLayer(image)
				r.setDesired("v1")
				r.awaitHeldPart(image, h, "v1", r.Nodes...)
				victim := zones["a"][0]
				zones["a"] = zones["a"][1:]
				percent += 25
				r.kill(victim)
				h.release()
				r.finishWithout(victim, image)
			} else {
				r.setDesired("v1")
			}
			for z, nodes := range zones {
				r.awaitFiles(image, files, nodes...)
				var entered int64
				for _, n := range nodes {
					r.awaitReady(n, "v1")
					entered += r.metric(n, `shoal_peer_received_bytes_total{from="registry"}`)
					entered += r.metric(n, "shoal_peer_imported_bytes_total")
				}
				checkCopies(t, "zone "+z+" received", entered, total, percent)
			}
			checkCopies(t, "the mirror sent", r.mirrorSent(), total, percent)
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
