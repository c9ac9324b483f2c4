package store

import (
	"slices"
	"testing"
	"time"
)

func TestWriteStepFollowsTheDisk(t *testing.T) {
	for name, tc := range map[string]struct {
		mbPerSecond []float64 // during each step
		wantMiB     []int64   // after it
	}{
		"a cloud volume":       {[]float64{125, 125}, []int64{4, 4}},
		"a disk of 500 MB/s":   {[]float64{500, 500, 500, 500}, []int64{8, 16, 16, 16}},
		"a local NVMe disk":    {[]float64{7000, 7000, 7000, 7000, 7000}, []int64{8, 16, 32, 64, 64}},
		"the end of its burst": {[]float64{7000, 7000, 7000, 100}, []int64{8, 16, 32, 4}},
	} {
		var step writeStep
		var got []int64
		for _, rate := range tc.mbPerSecond {
			step.note(step.size(), time.Duration(float64(step.size())/rate*float64(time.Microsecond)))
			got = append(got, step.size()>>20)
		}
		if !slices.Equal(got, tc.wantMiB) {
			t.Errorf("%s: steps of %v MiB, want %v", name, got, tc.wantMiB)
		}
	}
}

func TestShortWriteKeepsTheStep(t *testing.T) {
	step := writeStep{mostStep}
	if step.note(4096, time.Millisecond); step.size() != mostStep {
		t.Errorf("the step has %d bytes", step.size())
	}
}
