package nodereport

import (
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The message of a problem becomes an Event of each of its Pods.
func TestInlineVolumesOfNamespacesStayApart(t *testing.T) {
	var waiters []Waiter
	for _, pod := range []string{"a/one", "a/two", "b/three"} {
		progress := wire.ModelProgress{Stuck: stuck.ImageRefused, Error: "there is no image-of-" + namespaceOf(pod)}
		waiters = append(waiters, Waiter{csi.Volume{Pod: pod, Target: pod}, progress})
	}
	var got []string
	for _, p := range Problems(&Refusals{}, waiters, nil, time.Now()) {
		got = append(got, p.Pods+": "+p.Message)
	}
	const want = "a/one,a/two: the Pods a/one, a/two wait for an inline volume: there is no image-of-a\n" +
		"b/three: the Pod b/three waits for an inline volume: there is no image-of-b"
	if strings.Join(got, "\n") != want {
		t.Errorf("%q", got)
	}
}
