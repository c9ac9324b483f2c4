package hub

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// describeTransfer returns the figures of what a registry in a state receives, or nil.
func describeTransfer(
	state v1alpha1.RegistryState, pack operationState, r observedRegistry, now time.Time,
) *v1alpha1.TransferStatus {
	var flow flowmeter.Flow
	switch {
	case state == v1alpha1.RegistrySynced || state == v1alpha1.RegistryFailed || r.copy.Yielding:
		return nil
	case state == v1alpha1.RegistryPushing:
		flow = pack.Progress.Flow
	case r.ahead.Running:
		flow = r.ahead.Progress.Flow
	default:
		flow = r.copy.Progress.Flow
	}
	if flow.Slowest == "" {
		return nil
	}
	return &v1alpha1.TransferStatus{
		Slowest: string(flow.Slowest), BytesPerSecond: flow.BytesPerSecond, MeasuredAt: metav1.NewTime(now),
	}
}

// transferAge is the age at which the figures of a transfer are worth a write of their own.
const transferAge = 30 * time.Second

// needsWrite reports whether a status has changed in more than recent figures of its transfers. These differ each
// time, and each write causes another reconciliation.
func needsWrite(before, after v1alpha1.ModelDistributionStatus) bool {
	if !equality.Semantic.DeepEqual(withoutTransfers(before), withoutTransfers(after)) {
		return true
	}
	for i, r := range after.Registries {
		if r.Transfer == nil {
			continue
		}
		if old := before.Registries[i].Transfer; old == nil || r.Transfer.MeasuredAt.Sub(old.MeasuredAt.Time) >= transferAge {
			return true
		}
	}
	return false
}

func withoutTransfers(status v1alpha1.ModelDistributionStatus) v1alpha1.ModelDistributionStatus {
	status.Registries = slices.Clone(status.Registries)
	for i := range status.Registries {
		status.Registries[i].Transfer = nil
	}
	return status
}
