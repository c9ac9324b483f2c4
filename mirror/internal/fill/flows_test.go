package fill

import (
	"testing"

	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestLimitOf(t *testing.T) {
	reads := func(rate int64) flowmeter.Flow {
		return flowmeter.Flow{Slowest: flowmeter.Reading, BytesPerSecond: rate}
	}
	writes := func(rate int64) flowmeter.Flow {
		return flowmeter.Flow{Slowest: flowmeter.Writing, BytesPerSecond: rate}
	}
	for name, c := range map[string]struct {
		in, out flowmeter.Flow
		limit   wire.FlowLimit
		rate    int64
	}{
		"idle":                         {},
		"slow readers":                 {out: writes(5)},
		"a slow upstream":              {reads(10), reads(500), wire.LimitUpstream, 10},
		"slow writes":                  {writes(10), writes(500), wire.LimitDiskWrites, 10},
		"slow reads during a fill":     {reads(10), reads(5), wire.LimitDiskReads, 5},
		"slow reads of a stored model": {flowmeter.Flow{}, reads(5), wire.LimitDiskReads, 5},
	} {
		if limit, rate := limitOf(c.in, c.out); limit != c.limit || rate != c.rate {
			t.Errorf("%s: %q at %d", name, limit, rate)
		}
	}
}
