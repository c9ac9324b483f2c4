package podview

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"

	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Trim removes what no loop reads from a Pod. It is the transform of the cache.
func Trim(o any) (any, error) {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return o, nil
	}
	p.ManagedFields = nil
	switch {
	case p.Annotations[cacheuse.Annotation] != "": // the choice of a compile cache reads its containers
	case needsDetails(p):
		for _, all := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
			for i := range all {
				c := &all[i]
				c.Command, c.Args, c.Env, c.VolumeMounts = nil, nil, nil, nil
			}
		}
	default:
		*p = outline(p)
	}
	return p, nil
}

// needsDetails reports whether a loop may read a Pod's rules and status, or patch it. A patch that
// removes the last annotation of an outline would remove all annotations of the real Pod.
func needsDetails(p *corev1.Pod) bool {
	for label := range p.Labels {
		if strings.HasPrefix(label, "shoal.dev/") && !HasEnded(p) {
			return true
		}
	}
	component := p.Labels["app.kubernetes.io/component"]
	return component == "peer" || component == "placeholder" ||
		p.Status.Phase == corev1.PodPending && slices.ContainsFunc(p.Spec.Volumes, MayBeModel) ||
		p.Annotations[modeluse.Annotation] != "" && modeluse.Missed(p)
}

// MayBeModel reports whether a volume is of a kind that can show a model.
func MayBeModel(v corev1.Volume) bool {
	return v.PersistentVolumeClaim != nil || v.Image != nil || v.CSI != nil && v.CSI.Driver == "csi.shoal.dev"
}

// outline returns a Pod's identity, node, priority, phase, resource requests, models and group.
func outline(p *corev1.Pod) corev1.Pod {
	kept := corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion,
		CreationTimestamp: p.CreationTimestamp, DeletionTimestamp: p.DeletionTimestamp,
	}}
	kept.Spec.NodeName, kept.Spec.Priority, kept.Status.Phase = p.Spec.NodeName, p.Spec.Priority, p.Status.Phase
	for _, v := range p.Spec.Volumes {
		if MayBeModel(v) {
			kept.Spec.Volumes = append(kept.Spec.Volumes, v)
		}
	}
	kept.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: Requests(p)}}}
	if kept.Labels = groupLabels(p); kept.Labels != nil {
		kept.Spec.ResourceClaims, kept.Status.Conditions = p.Spec.ResourceClaims, p.Status.Conditions
	}
	if text := p.Annotations[modeluse.Annotation]; text != "" {
		kept.Status.Conditions = p.Status.Conditions
		kept.Annotations = map[string]string{
			modeluse.Annotation: text, modeluse.WeightsAnnotation: p.Annotations[modeluse.WeightsAnnotation],
			modeluse.WarningsAnnotation: p.Annotations[modeluse.WarningsAnnotation],
			modeluse.AddedAnnotation:    p.Annotations[modeluse.AddedAnnotation],
		}
	}
	return kept
}

// Requests returns what a Pod takes of a node, as the scheduler counts it: with init containers, overhead, and the
// resources of the Pod as a whole. The caller may change the result.
func Requests(p *corev1.Pod) corev1.ResourceList {
	return resource.PodRequests(p, resource.PodResourcesOptions{})
}

// HasDevice reports whether a Pod has a claim of DRA, or requests an extended resource, such as a GPU.
func HasDevice(p *corev1.Pod) bool {
	for name, amount := range Requests(p) {
		if IsExtended(name) && !amount.IsZero() {
			return true
		}
	}
	return len(p.Spec.ResourceClaims) > 0
}

// IsExtended reports whether a resource is not one of Kubernetes' own, such as cpu.
func IsExtended(name corev1.ResourceName) bool { return strings.Contains(string(name), "/") }
