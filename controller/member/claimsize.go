package member

import (
	"context"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

// A model takes no storage from its namespace, but quotas charge what a claim asks for. So a new claim asks for
// smallClaim, or for the minimum of the namespace's LimitRanges. The size of an existing claim never changes.

const (
	smallClaim = 1 << 20
	// maxDryRuns limits the dry runs for one claim. The API server names the minimum of one LimitRange at a time.
	maxDryRuns = 16
)

func storage(bytes int64) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(bytes, resource.BinarySI)}
}

// claimSize returns how many bytes a new claim asks for.
func (v volumes) claimSize(namespace string) int64 { return max(smallClaim, v.minimums[namespace]) }

// findMinimums sets the minimums of the namespaces in which r lacks a claim.
func (m *reconciler) findMinimums(ctx context.Context, r *shoalv1alpha1.ModelReplica, objects *clusterObjects) error {
	existing, fluid := objects.volumes[r.UID], objects.fluid[r.UID]
	isFluid := r.Spec.Volume == v1alpha1.VolumeFluid && objects.noFluid == ""
	if !r.DeletionTimestamp.IsZero() || r.Spec.Volume != v1alpha1.VolumeCSI && !isFluid {
		return nil
	}
	for _, n := range r.Spec.Namespaces {
		namespace := string(n)
		lacksFluid := isFluid && (fluid.stores.pvcs[namespace] == nil || fluid.datasets[namespace] == nil)
		if existing.pvcs[namespace] != nil && !lacksFluid || namespaceProblem(r, namespace, objects.namespaces[namespace]) != "" {
			continue
		}
		_, pvc := volumePair(r, namespace)
		size, err := m.leastSize(ctx, pvc)
		if err != nil {
			return err
		}
		existing.minimums[namespace], fluid.stores.minimums[namespace] = size, size
	}
	return nil
}

// leastSize returns the least size for a claim that no LimitRange refuses as too small. Dry runs need no right to read
// LimitRanges. Other refusals are left to the real request, which reports them.
func (m *reconciler) leastSize(ctx context.Context, pvc *corev1.PersistentVolumeClaim) (int64, error) {
	size := int64(smallClaim)
	for range maxDryRuns {
		try := pvc.DeepCopy()
		try.Spec.Resources.Requests = storage(size)
		err := m.client.Create(ctx, try, client.DryRunAll)
		if !isRefusal(err) {
			return size, client.IgnoreAlreadyExists(client.IgnoreNotFound(err))
		}
		minimum := namedMinimum(err.Error())
		if minimum <= size {
			break
		}
		size = minimum
	}
	return size, nil
}

// minimumRule matches a refusal by a LimitRange (Kubernetes, plugin/pkg/admission/limitranger). Only sizes in the
// canonical form match.
var minimumRule = regexp.MustCompile(
	`minimum storage usage per PersistentVolumeClaim is ([0-9]{1,24}(?:e[0-9]{1,2}|[A-Za-z]{0,2})), but request is`)

// namedMinimum returns the highest minimum in a refusal in bytes, or 0.
func namedMinimum(refusal string) (highest int64) {
	for _, match := range minimumRule.FindAllStringSubmatch(refusal, -1) {
		if size, err := resource.ParseQuantity(match[1]); err == nil {
			highest = max(highest, size.Value())
		}
	}
	return highest
}

// isRefusal reports whether an error comes from a quota or a policy.
func isRefusal(err error) bool {
	return apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err)
}

// describeRefusal returns the text of a refusal, with the remedy for a quota or a LimitRange.
func describeRefusal(err error) string {
	switch text := err.Error(); {
	case strings.Contains(text, "exceeded quota: "):
		return text + ". Raise that quota, or delete claims of the namespace that you do not need"
	case strings.Contains(text, " usage per PersistentVolumeClaim is "):
		return text + ". Change the namespace's LimitRanges, so that they allow this size"
	default:
		return text
	}
}
