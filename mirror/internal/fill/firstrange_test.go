package fill

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/readahead"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// On limited connections, a long first range would end long after the rest of a small blob.
func TestFirstRangeIsShortBesideOthers(t *testing.T) {
	streams := readahead.NewTuner(readahead.Limits{Least: 1, Most: 64, Total: 64, Far: readahead.FarStreams})
	b := &blobFetch{
		cache: &Cache{cfg: Config{RangeSize: 8 << 20}}, to: new(fill), up: origin{Link: upstreams.Link{Streams: streams}},
		hasRanges: true, streams: 1,
	}
	alone := b.nextLength()
	streams.Distance.Note(time.Second)
	if beside := b.nextLength(); alone != 8<<20 || beside != probeRange {
		t.Errorf("the first range has %d bytes alone, and %d beside others", alone, beside)
	}
}
