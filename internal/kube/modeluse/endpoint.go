package modeluse

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/text/problem"
)

const (
	// EndpointCommand is the command of shoal that a sidecar runs.
	EndpointCommand = "hub-endpoint"
	// EndpointVariable names the address of Hugging Face for its clients, and for a sidecar.
	EndpointVariable = "HF_ENDPOINT"
	// ModelScopeVariable is the same for ModelScope. Without it, clients read the next two variables.
	ModelScopeVariable = "MODELSCOPE_ENDPOINT"
	// ModelScopeDomainVariable names the host of ModelScope.
	ModelScopeDomainVariable = "MODELSCOPE_DOMAIN"
	// ModelScopeSiteVariable is true for ModelScope's international site.
	ModelScopeSiteVariable = "MODELSCOPE_PREFER_AI_SITE"
	// firstPort is below the ports that Ray and the kernel choose at random.
	firstPort = 7090
	loopback  = "127.0.0.1"
)

// Endpoint is the sidecar that answers for a model hub in the Pods that ask it (ADR 48). It gives listed
// models their mounted commit, and forwards all other requests. The zero value adds none.
type Endpoint struct {
	Enabled bool
	// Resources are the requests and the limits of a sidecar.
	Resources corev1.ResourceList
	// NoSidecars means that the cluster would take a sidecar for an init container that never ends.
	NoSidecars bool
}

// meshContainers are added by service meshes and Knative. They ask no model hub.
var meshContainers = []string{"istio-init", "istio-proxy", "istio-validation", "linkerd-init", "linkerd-proxy", "queue-proxy"}

// addSidecars leads each container that asks a model hub to a sidecar of its own. Containers cannot share one, because
// their images may name different hubs. The Pod has its mounts and variables.
func (a Admission) addSidecars(spec *corev1.PodSpec, models []Model) (warnings []string) {
	askers, port := askersOfModelScope(spec, models), int32(firstPort-1)
	before := map[string][]corev1.Container{} // by the name of their user
	for _, p := range programsOf(spec, models) {
		var ports [2]int32
		hubs := [2]Kind{HuggingFace, ModelScope}
		for i, hub := range hubs {
			listed := p.modelsByName(hub)
			if len(listed) > 0 && !p.hasSidecar(clients[hub]) && a.Endpoint.admits(p, listed[0], askers) {
				port = freePort(spec, port+1)
				p.openCaches(listed)
				ports[i], before[p.Name] = port, append(before[p.Name], a.sidecarOf(p, listed, port))
			}
		}
		for i, port := range ports { // only now, because it changes the variables that sidecars copy
			if port != 0 {
				p.useEndpoint(clients[hubs[i]], port)
			}
		}
		warnings = append(warnings, p.warnings...)
	}
	if len(before) == 0 {
		return warnings
	}
	var inits []corev1.Container
	for _, c := range spec.InitContainers {
		inits = append(append(inits, before[c.Name]...), c)
	}
	for _, c := range spec.Containers {
		inits = append(inits, before[c.Name]...)
	}
	spec.InitContainers = inits
	addProgramVolume(spec)
	return warnings
}

// modelsByName returns the models of a hub that the container's cache shows.
func (p *program) modelsByName(hub Kind) (shown []Model) {
	for _, m := range p.models {
		isRepeated := slices.ContainsFunc(shown, func(other Model) bool { return other.Name == m.Name })
		if m.Kind == hub && !isRepeated && !p.leavesNameToOther(m, p.models) {
			shown = append(shown, m)
		}
	}
	return shown
}

// openCaches lets a container download other models of the same hub. ModelScope's library does that without online=true.
func (c *container) openCaches(listed []Model) {
	for _, m := range listed {
		client := clients[m.Kind]
		cache := path.Clean(c.value(client.variable))
		for _, folder := range client.hub.Folders(m.Name) {
			c.openCache(cache, path.Dir(path.Join(cache, folder)))
		}
	}
}

// admits reports whether a program needs a sidecar for the hub of m, and can have one. If it is likely to fail without,
// it gets a warning.
func (e Endpoint) admits(p *program, m Model, askers map[string]Model) bool {
	asked, isAsker := askers[p.Name]
	asksModelScope := isAsker && m.Kind == ModelScope
	if !asksModelScope && !p.setsOnline() || slices.Contains(meshContainers, p.Name) {
		return false
	}
	switch obstacle := e.obstacleIn(p.pod); {
	case obstacle == "":
		return true
	case asksModelScope:
		note := ""
		if !e.Enabled {
			note = problem.Helm.Note()
		}
		p.warn("may ask ModelScope for %s, because that library has no offline mode, and %s. It fails when the "+
			"repository changes, or if files were left out: give its program $(%s) instead of the name, or pass "+
			"local_files_only=True%s", asked.Name, obstacle, asked.Variable, note)
	case m.Kind == HuggingFace && e.Enabled:
		p.warn("asks Hugging Face itself, because %s. It fails when the branch of a listed model moves: "+
			"give its program $(%s) instead of the name", obstacle, m.Variable)
	}
	return false
}

func (e Endpoint) canServe(spec *corev1.PodSpec) bool { return e.obstacleIn(spec) == "" }

// obstacleIn returns why a Pod cannot have a sidecar, or "".
func (e Endpoint) obstacleIn(spec *corev1.PodSpec) string {
	switch {
	case !e.Enabled:
		return "the Helm value byName.onlineEndpoint.enabled is false"
	case e.NoSidecars:
		return "Shoal's endpoint needs Kubernetes 1.29"
	case spec.HostNetwork:
		return "with hostNetwork, the whole node could use Shoal's endpoint"
	}
	return ""
}

func endpointURL(port int32) string { return fmt.Sprintf("http://%s:%d", loopback, port) }

// sidecarPrefix begins the names of a hub's sidecars. It is followed by the port.
func (cl client) sidecarPrefix() string { return "shoal-" + cl.short + "-" }

func (cl client) sidecarName(port int32) string { return cl.sidecarPrefix() + strconv.Itoa(int(port)) }

// IsSidecar reports whether a container with this name is an endpoint.
func IsSidecar(name string) bool {
	return strings.HasPrefix(name, clients[HuggingFace].sidecarPrefix()) ||
		strings.HasPrefix(name, clients[ModelScope].sidecarPrefix())
}

// hasSidecar reports whether an earlier admission has led the container to a sidecar.
func (c *container) hasSidecar(client client) bool {
	port, isLocal := strings.CutPrefix(c.value(client.endpoint), "http://"+loopback+":")
	isOurs := func(other corev1.Container) bool { return other.Name == client.sidecarPrefix()+port }
	return isLocal && slices.ContainsFunc(c.pod.InitContainers, isOurs)
}

// freePort returns the first port from this one on that no container declares.
func freePort(spec *corev1.PodSpec, port int32) int32 {
	declared, names := map[int32]bool{}, map[string]bool{}
	for _, c := range containersOf(spec) {
		names[c.Name] = true
		for _, p := range c.Ports {
			declared[p.ContainerPort] = true
		}
	}
	for declared[port] || names[clients[HuggingFace].sidecarName(port)] || names[clients[ModelScope].sidecarName(port)] {
		port++
	}
	return port
}
