package podview

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/kube/podmodels"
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
		p.Annotations[modeluse.Annotation] != "" && podmodels.Missed(p)
}

// MayBeModel reports whether a volume is of a kind that can show a model.
func MayBeModel(v corev1.Volume) bool {
	return v.PersistentVolumeClaim != nil || v.Image != nil || v.CSI != nil && v.CSI.Driver == "csi.shoal.dev"
}

// outline returns a Pod's identity, node, phase, resource requests, models and group.
func outline(p *corev1.Pod) corev1.Pod {
	kept := corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion,
		CreationTimestamp: p.CreationTimestamp, DeletionTimestamp: p.DeletionTimestamp,
	}}
	kept.Spec.NodeName, kept.Status.Phase = p.Spec.NodeName, p.Status.Phase
	for _, v := range p.Spec.Volumes {
		if MayBeModel(v) {
			kept.Spec.Volumes = append(kept.Spec.Volumes, v)
		}
	}
	for _, requests := range Requests(p) {
		only := corev1.Container{Resources: corev1.ResourceRequirements{Requests: requests}}
		kept.Spec.Containers = append(kept.Spec.Containers, only)
	}
	if kept.Labels = groupLabels(p); kept.Labels != nil {
		kept.Status.Conditions = p.Status.Conditions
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

// Requests returns the resource requests of a Pod's containers and sidecars.
func Requests(p *corev1.Pod) (all []corev1.ResourceList) {
	for i := range p.Spec.Containers {
		all = append(all, p.Spec.Containers[i].Resources.Requests)
	}
	for _, c := range p.Spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			all = append(all, c.Resources.Requests)
		}
	}
	return all
}
