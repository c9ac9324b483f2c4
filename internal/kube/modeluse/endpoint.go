package modeluse

import (
	"fmt"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/helper"
)

const (
	// EndpointCommand is the command of shoal that a sidecar runs.
	EndpointCommand = "hub-endpoint"
	// EndpointVariable names the address of Hugging Face for its clients, and for a sidecar.
	EndpointVariable = "HF_ENDPOINT"
	// sidecarPrefix begins the names of the sidecars. It is followed by the port.
	sidecarPrefix = "shoal-huggingface-"
	// firstPort is below the ports that Ray and the kernel choose at random.
	firstPort = 7090
	loopback  = "127.0.0.1"
	// sidecarCache has the models of a sidecar. In Shoal's image, /shoal is the program.
	sidecarCache = "/huggingface"
)

// Endpoint is the sidecar that answers for Hugging Face in online Pods (ADR 48). It gives listed
// models their mounted commit, and forwards all other requests. The zero value adds none.
type Endpoint struct {
	// Image is Shoal's image, and PullSecrets are Secrets for it in the Pod's namespace.
	Image       string
	PullSecrets []string
	// Resources are both the requests and the limits of a sidecar.
	Resources corev1.ResourceList
	// NoSidecars means that the cluster would take a sidecar for an init container that never ends.
	NoSidecars bool
}

// Add leads the online containers of a Pod to a sidecar, after Inject. upstream is the endpoint for
// containers without one of their own, or "" for Hugging Face. A second call changes nothing.
func (e Endpoint) Add(spec *corev1.PodSpec, models []Model, upstream string) (warnings []string) {
	if e.Image == "" {
		return nil
	}
	var added []sidecar
	for i, c := range containersOf(spec) {
		wanted := c.sidecarFor(models, upstream)
		if wanted == nil {
			continue
		}
		if obstacle := e.obstacleFor(c); obstacle != "" {
			c.warn("asks Hugging Face itself, because %s. It fails when the branch of a listed model moves: "+
				"give its program $(%s) instead of the name", obstacle, variableOfFirst(c, models))
			warnings = append(warnings, c.warnings...)
			continue
		}
		// Containers with the same models and the same way to Hugging Face share a sidecar.
		at := slices.IndexFunc(added, func(s sidecar) bool { return reflect.DeepEqual(s.needs, wanted) })
		if at < 0 {
			at = len(added)
			added = append(added, sidecar{wanted, helper.SecurityOf(c.Container), freePort(spec, added), i})
		}
		c.useEndpoint(added[at].port)
	}
	inits, resources := len(spec.InitContainers), e.resourcesIn(spec)
	for _, s := range slices.Backward(added) {
		spec.InitContainers = slices.Insert(spec.InitContainers, min(s.before, inits), s.container(e.Image, resources))
		helper.AddPullSecrets(spec, e.PullSecrets)
	}
	return warnings
}

// sidecar is one endpoint of a Pod.
type sidecar struct {
	// needs has the arguments, variables and mounts that follow from its users.
	needs    *corev1.Container
	security *corev1.SecurityContext
	port     int32
	// before is the index of its first user in containersOf.
	before int
}

func endpointURL(port int32) string { return fmt.Sprintf("http://%s:%d", loopback, port) }

func sidecarName(port int32) string { return sidecarPrefix + strconv.Itoa(int(port)) }

// sidecarFor returns sidecar.needs for c, or nil if it needs no further sidecar.
func (c *container) sidecarFor(models []Model, upstream string) *corev1.Container {
	port, isLocal := strings.CutPrefix(c.value(EndpointVariable), "http://"+loopback+":")
	isOurs := func(other corev1.Container) bool { return other.Name == sidecarPrefix+port }
	hasSidecar := isLocal && slices.ContainsFunc(c.pod.InitContainers, isOurs)
	if hasSidecar || c.isExempt() || !c.setsOnline() {
		return nil
	}
	client, needs := clients[HuggingFace], &corev1.Container{}
	for _, m := range models {
		folder := client.hub.Folders(m.Name)[0]
		shown := c.mountAround(path.Join(c.value(client.variable), folder))
		if m.Kind == HuggingFace && shown.Name == m.ClaimName() && !slices.Contains(needs.Args, m.Name) {
			shown.MountPath = path.Join(sidecarCache, folder)
			needs.Args, needs.VolumeMounts = append(needs.Args, m.Name), append(needs.VolumeMounts, shown)
		}
	}
	if len(needs.Args) == 0 {
		return nil
	}
	if upstream != "" {
		needs.Args = append(needs.Args, "--upstream="+upstream)
	}
	c.copyNetworkSettings(needs)
	return needs
}

// obstacleFor returns why a container cannot have a sidecar, or "".
func (e Endpoint) obstacleFor(c *container) string {
	switch name := c.indirectNetworkVariable(); {
	case e.NoSidecars:
		return "Shoal's endpoint needs Kubernetes 1.29"
	case c.pod.HostNetwork:
		return "with hostNetwork, the whole node could use Shoal's endpoint"
	case name != "":
		return "its " + name + " refers to another variable"
	}
	return ""
}

// variableOfFirst returns the variable with the folder of the container's first model of Hugging Face.
func variableOfFirst(c *container, models []Model) string {
	i := slices.IndexFunc(models, func(m Model) bool { return m.Kind == HuggingFace && m.isFor(c.Name) })
	return variableOf(models, max(i, 0))
}

// freePort returns a port that no container declares.
func freePort(spec *corev1.PodSpec, added []sidecar) int32 {
	port := int32(firstPort)
	if len(added) > 0 {
		port = added[len(added)-1].port + 1
	}
	declared, names := map[int32]bool{}, map[string]bool{}
	for _, c := range containersOf(spec) {
		names[c.Name] = true
		for _, p := range c.Ports {
			declared[p.ContainerPort] = true
		}
	}
	for declared[port] || names[sidecarName(port)] {
		port++
	}
	return port
}

// resourcesIn returns the resources of a sidecar that keep a Pod's class of service. A Pod that sets
// none has to stay without, and the resources of a whole Pod include its sidecars.
func (e Endpoint) resourcesIn(spec *corev1.PodSpec) corev1.ResourceList {
	hasClass := func(r corev1.ResourceRequirements) bool {
		return slices.ContainsFunc([]corev1.ResourceList{r.Requests, r.Limits}, func(list corev1.ResourceList) bool {
			return !list.Cpu().IsZero() || !list.Memory().IsZero()
		})
	}
	isOfPod := spec.Resources != nil && hasClass(*spec.Resources)
	if isOfPod || !slices.ContainsFunc(containersOf(spec), func(c *container) bool { return hasClass(c.Resources) }) {
		return nil
	}
	return e.Resources
}

func (s sidecar) container(image string, resources corev1.ResourceList) corev1.Container {
	c, port := *s.needs, fmt.Sprint("--port=", s.port)
	c.Name, c.Image, c.ImagePullPolicy = sidecarName(s.port), image, corev1.PullIfNotPresent
	c.Args = slices.Concat([]string{EndpointCommand, port, "--cache=" + sidecarCache}, c.Args)
	c.RestartPolicy, c.SecurityContext = new(corev1.ContainerRestartPolicyAlways), s.security
	c.Resources = corev1.ResourceRequirements{Requests: resources.DeepCopy(), Limits: resources.DeepCopy()}
	c.TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
	// The kubelet cannot reach the Pod's loopback address. With a small CPU limit, a start takes seconds.
	check := &corev1.ExecAction{Command: []string{"/shoal", EndpointCommand, port, "--check"}}
	c.StartupProbe = &corev1.Probe{
		ProbeHandler: corev1.ProbeHandler{Exec: check}, PeriodSeconds: 1, TimeoutSeconds: 30, FailureThreshold: 120,
	}
	return c
}
