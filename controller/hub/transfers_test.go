package hub

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

func TestDescribeTransfer(t *testing.T) {
	at := func(rate int64) operationState {
		flow := flowmeter.Flow{Slowest: flowmeter.Writing, BytesPerSecond: rate}
		return operationState{Running: true, Progress: packing.Progress{Flow: flow}}
	}
	for name, c := range map[string]struct {
		state    v1alpha1.RegistryState
		registry observedRegistry
		want     int64 // 0 means no transfer
	}{
		"packing":                   {v1alpha1.RegistryPushing, observedRegistry{}, 1},
		"a copy during the packing": {v1alpha1.RegistryPending, observedRegistry{ahead: at(2)}, 2},
		"a copy":                    {v1alpha1.RegistryCopying, observedRegistry{copy: at(3)}, 3},
		"a copy that yields":        {v1alpha1.RegistryCopying, observedRegistry{ahead: at(2), copy: operationState{Yielding: true}}, 0},
		"waiting":                   {v1alpha1.RegistryPending, observedRegistry{}, 0},
		"a check of the image":      {v1alpha1.RegistrySynced, observedRegistry{copy: at(3)}, 0},
	} {
		var rate int64
		got := describeTransfer(c.state, at(1), c.registry, time.Now())
		if got != nil {
			rate = got.BytesPerSecond
		}
		if rate != c.want || (got == nil) != (c.want == 0) {
			t.Errorf("%s: %+v, want the rate %d", name, got, c.want)
		}
	}
}

func TestTransfersCauseFewWrites(t *testing.T) {
	before := v1alpha1.ModelDistributionStatus{Registries: []v1alpha1.RegistryStatus{{Bytes: 1}}}
	after := *before.DeepCopy()
	after.Registries[0].Transfer = &v1alpha1.TransferStatus{BytesPerSecond: 5}
	if !needsWrite(before, after) {
		t.Error("the first rate is not written")
	}
	before = *after.DeepCopy()
	after.Registries[0].Transfer.BytesPerSecond++
	if needsWrite(before, after) {
		t.Error("a rate alone is written")
	}
	later := *after.DeepCopy()
	measured := &later.Registries[0].Transfer.MeasuredAt.Time
	if *measured = measured.Add(transferAge); !needsWrite(before, later) {
		t.Error("an old rate is not renewed")
	}
	after.Registries[0].Bytes++
	if !needsWrite(before, after) || after.Registries[0].Transfer == nil {
		t.Error("progress is not written with its rate")
	}
}
