package nodereport

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/peer/csi"
)

func TestNoticesAreRare(t *testing.T) {
	var n Notice
	var got []string
	for s := range int64(200) {
		n = n.Next("m", csi.Progress{Bytes: (100 + s) << 30, Total: 400 << 30}, time.Unix(s, 0))
		got = append(got, n.Message)
	}
	want := []string{"", "m is on its way to this node: 27 %, 1 GiB/s, 5 min left", "m is on its way to this node: 57 %, 1 GiB/s, 3 min left"}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
