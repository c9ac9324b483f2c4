package modeluse

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube"
)

// A sidecar runs in the image of its container, with the same user, mounts and network settings. So it sees what
// admission cannot: the hub, the proxy, the authorities and the models that the image has.

const (
	// programVolume has Shoal's static program. The node's CSI driver provides it, so Pods need no pull Secret.
	programVolume = "shoal-program"
	programFolder = "/.shoal/program"
	// CoveringFolder is where a sidecar has the mounts that cover a folder of the image, so that it sees both.
	CoveringFolder = "/.shoal/covering"
)

func addProgramVolume(spec *corev1.PodSpec) {
	if slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == programVolume }) {
		return
	}
	program := &corev1.CSIVolumeSource{Driver: "csi.shoal.dev", ReadOnly: new(true), VolumeAttributes: map[string]string{"program": "true"}}
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: programVolume, VolumeSource: corev1.VolumeSource{CSI: program}})
}

// sidecarOf returns the sidecar of a container for listed models of one hub.
func (a Admission) sidecarOf(p *program, listed []Model, port int32) corev1.Container {
	client := clients[listed[0].Kind]
	command := []string{programFolder + "/shoal", EndpointCommand, fmt.Sprint("--port=", port)}
	mounts, covered := p.mountsOfSidecar()
	cache := path.Clean(p.value(client.variable))
	args := []string{"--cache=" + cache}
	if isBelowAny(covered, cache) {
		args = []string{"--cache=" + CoveringFolder + cache}
	}
	if p.mountAround(cache).Name == downloadsVolume { // in a volume of the user, the links would outlive the image
		args = append(args, "--link")
	}
	for _, folder := range covered {
		args = append(args, "--covered="+folder)
	}
	if listed[0].Kind == ModelScope {
		args = append(args, "--modelscope")
	}
	if p.mayHaveProxy() {
		args = append(args, "--past-proxy")
	}
	for _, m := range listed {
		args = append(args, m.Name+"="+a.sourceOf(m))
	}
	env := append(p.variablesOfSidecar(client), a.sharedVariables(listed[0].Kind)...)
	return corev1.Container{
		Name: client.sidecarName(port), Image: p.Image, ImagePullPolicy: p.ImagePullPolicy, WorkingDir: p.WorkingDir,
		Command: command, Args: args, EnvFrom: slices.Clone(p.EnvFrom), Env: env, VolumeMounts: mounts,
		RestartPolicy: new(corev1.ContainerRestartPolicyAlways), SecurityContext: kube.SecurityOf(p.Container),
		Resources: a.Endpoint.resourcesFor(p.container), TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		// The next container starts when this hook has ended. With a startup probe, it would wait for the next probe.
		Lifecycle: &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{
			Exec: &corev1.ExecAction{Command: slices.Concat(command, []string{"--wait"})},
		}},
	}
}

// mountsOfSidecar also returns the folders of the image that Shoal's emptyDir covers in the container.
func (c *container) mountsOfSidecar() (mounts []corev1.VolumeMount, covered []string) {
	for _, m := range c.VolumeMounts {
		if m.Name == downloadsVolume && !isBelowAny(covered, m.MountPath) && !strings.HasPrefix(m.MountPath, "/shoal/") {
			covered = append(covered, m.MountPath)
		}
	}
	for _, m := range c.VolumeMounts {
		m.MountPropagation = nil // it may need privileges
		if isBelowAny(covered, m.MountPath) {
			if m.Name != downloadsVolume && !IsClaimName(m.Name) {
				continue // the sidecar would copy the image's files into this volume of the user
			}
			m.MountPath = path.Join(CoveringFolder, m.MountPath)
		}
		mounts = append(mounts, m)
	}
	return append(mounts, corev1.VolumeMount{Name: programVolume, MountPath: programFolder, ReadOnly: true}), covered
}

func isBelowAny(folders []string, name string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool {
		_, isBelow := below(folder, name)
		return isBelow
	})
}

// variablesOfSidecar returns those that lead to the hub or to the image's caches, and those that they refer to.
func (c *container) variablesOfSidecar(client client) (own []corev1.EnvVar) {
	needed := slices.Concat(client.networkVariables(), []string{"HOME", "HF_HOME", "XDG_CACHE_HOME", "TMPDIR"})
	addReferences := func(text string) {
		for _, reference := range kubeReference.FindAllString(text, -1) {
			needed = append(needed, strings.Trim(reference, "$()"))
		}
	}
	for _, m := range c.VolumeMounts {
		addReferences(m.SubPathExpr)
	}
	for _, v := range slices.Backward(c.Env) {
		if slices.Contains(needed, v.Name) {
			own = append(own, v)
			addReferences(v.Value)
		}
	}
	slices.Reverse(own)
	// CUDA's images ask NVIDIA's runtime for all GPUs of the node.
	return append(own, corev1.EnvVar{Name: "NVIDIA_VISIBLE_DEVICES", Value: "void"})
}

// resourcesFor returns the resources of a sidecar that keep a Pod's class of service. A Pod that sets
// none has to stay without, and the resources of a whole Pod include its sidecars.
func (e Endpoint) resourcesFor(c *container) corev1.ResourceRequirements {
	hasClass := func(r corev1.ResourceRequirements) bool {
		return slices.ContainsFunc([]corev1.ResourceList{r.Requests, r.Limits}, func(list corev1.ResourceList) bool {
			return !list.Cpu().IsZero() || !list.Memory().IsZero()
		})
	}
	isOfPod := c.pod.Resources != nil && hasClass(*c.pod.Resources)
	if isOfPod || !slices.ContainsFunc(containersOf(c.pod), func(other *container) bool { return hasClass(other.Resources) }) {
		return corev1.ResourceRequirements{}
	}
	resources := corev1.ResourceRequirements{Requests: e.Resources.DeepCopy(), Limits: e.Resources.DeepCopy()}
	if c.Resources.Limits.Cpu().IsZero() { // the Pod's class does not need that limit, which slows the start down
		delete(resources.Limits, corev1.ResourceCPU)
	}
	return resources
}
