package nodespeed

import (
	"fmt"
	"slices"
	"testing"
)

func TestWriteRate(t *testing.T) {
	model := counters{writes: 2000, bytes: 512e6, writeMS: 90000, busyMS: 4000}
	faster := counters{writes: 20000, bytes: 5120e6, writeMS: 90000, busyMS: 10000}
	logs := counters{writes: 90000, bytes: 512e6, writeMS: 90000, busyMS: 80000}
	reads := counters{writes: 2000, bytes: 512e6, writeMS: 90000, readMS: 90000, busyMS: 9000}
	for name, tc := range map[string]struct {
		intervals []counters
		wantMB    int64
	}{
		"idle":                   {[]counters{{}}, 0},
		"a model":                {[]counters{{}, model, {}}, 128},
		"a short burst":          {[]counters{{writes: 100, bytes: 64 << 20, busyMS: 10}}, 0},
		"only small writes":      {[]counters{logs}, 0},
		"a model and other work": {[]counters{logs, model, reads}, 128},
		"a time wraps around":    {[]counters{model, {bytes: 512e6, busyMS: -3000}}, 128},
		"the disk gets faster":   {append([]counters{model}, slices.Repeat([]counters{faster}, 30)...), 512},
	} {
		t.Run(name, func(t *testing.T) {
			var m Meter
			var sum counters
			var rate int64
			for _, c := range tc.intervals {
				sum = counters{sum.writes + c.writes, sum.bytes + c.bytes, sum.readMS + c.readMS, sum.writeMS + c.writeMS, sum.busyMS + c.busyMS}
				stat := fmt.Sprintln(" 1 2 3", sum.readMS, sum.writes, 6, sum.bytes/512, sum.writeMS, 9, sum.busyMS, 11)
				rate = m.observe(parseCounters(stat))
			}
			if got := (rate + 5e5) / 1e6; got != tc.wantMB {
				t.Errorf("%d MB/s, want %d", got, tc.wantMB)
			}
		})
	}
}

func TestUnknownDiskAndLink(t *testing.T) {
	if got := new(Meter).Read(t.TempDir()+"/missing", "127.0.0.1"); got.WriteRate != 0 || got.LinkRate != 0 {
		t.Errorf("%+v", got)
	}
}

func TestDirtyLimits(t *testing.T) {
	const vmstat = "nr_free_pages 70\nnr_active_file 30\nnr_dirty 1\nnr_dirty_threshold 20\nnr_dirty_background_threshold 10\n"
	if got, err := parseDirtyLimits(vmstat, 10); got != (DirtyLimits{100, 200, 1000}) || got.Unthrottled() != 150 {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := parseDirtyLimits("nr_dirty_threshold\n", 10); err == nil {
		t.Error("no error without a limit")
	}
}
