package scheduling

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
)

// addPodCache adds a cache of some Pods to a manager. The manager's own cache would contain the Pods of all nodes, which
// are rarely needed.
func addPodCache(mgr ctrl.Manager, options cache.Options) (cache.Cache, error) {
	options.HTTPClient, options.Scheme, options.Mapper = mgr.GetHTTPClient(), mgr.GetScheme(), mgr.GetRESTMapper()
	pods, err := cache.New(mgr.GetConfig(), options)
	if err != nil {
		return nil, err
	}
	return pods, mgr.Add(pods)
}

// PodCache returns the options for Pods in the manager's cache: running Pods, and only their node and their resource
// requests.
func PodCache() cache.ByObject {
	return cache.ByObject{Transform: keepRequests, Field: runningPods, UnsafeDisableDeepCopy: new(true)}
}

// keepRequests removes everything from a Pod except its node and its resource requests.
func keepRequests(o any) (any, error) {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return o, nil
	}
	var containers []corev1.Container
	for _, c := range p.Spec.Containers {
		containers = append(containers, corev1.Container{Resources: corev1.ResourceRequirements{Requests: c.Resources.Requests}})
	}
	for _, c := range p.Spec.InitContainers { // only sidecars still run when the Pod does
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			containers = append(containers, corev1.Container{Resources: corev1.ResourceRequirements{Requests: c.Resources.Requests}})
		}
	}
	p.ManagedFields, p.Labels, p.Annotations, p.OwnerReferences = nil, nil, nil, nil
	p.Spec, p.Status = corev1.PodSpec{NodeName: p.Spec.NodeName, Containers: containers}, corev1.PodStatus{}
	return p, nil
}

// livePods selects Pods that have not ended, and runningPods those of them that have a node.
var (
	livePods = fields.AndSelectors(
		fields.OneTermNotEqualSelector("status.phase", string(corev1.PodSucceeded)),
		fields.OneTermNotEqualSelector("status.phase", string(corev1.PodFailed)),
	)
	runningPods = fields.AndSelectors(livePods, fields.OneTermNotEqualSelector("spec.nodeName", ""))
)
