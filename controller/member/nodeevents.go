package member

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/tracker/wire"
)

// nodeEvents records the problems of nodes as Events. Peers report the problems to the tracker, because they have no
// access to the Kubernetes API.
//
// The events of Pods that wait for a model come from package peer/csi.
type nodeEvents struct {
	events   events.EventRecorder
	recorded map[string]map[string]string // messages by node and reason
}

// record records an Event for each problem that is new or whose message has changed.
func (e *nodeEvents) record(nodes []corev1.Node, problems map[string][]wire.Problem) {
	byName := make(map[string]*corev1.Node, len(nodes))
	for i := range nodes {
		byName[nodes[i].Name] = &nodes[i]
	}
	maps.DeleteFunc(e.recorded, func(node string, _ map[string]string) bool { return byName[node] == nil || problems[node] == nil })
	for name, all := range problems {
		node := byName[name]
		if node == nil {
			continue
		}
		messages := map[string]string{}
		for _, problem := range all {
			if runtime := node.Status.NodeInfo.ContainerRuntimeVersion; affects(problem, runtime) {
				messages[problem.Reason] = messageFor(problem, runtime)
			}
		}
		for reason, message := range messages {
			if e.recorded[name][reason] != message {
				e.events.Eventf(node, nil, corev1.EventTypeWarning, reason, "Check", "%s", message)
			}
		}
		e.recorded[name] = messages
	}
}

// affects reports whether a node with this container runtime has the problem. For example, a problem with
// ContainerdBefore "2.2" affects containerd://2.1.4, but not containerd://2.2.0.
func affects(p wire.Problem, runtime string) bool {
	version, ok := majorMinor(strings.TrimPrefix(runtime, "containerd://"))
	if !ok {
		return true
	}
	if since, ok := majorMinor(p.ContainerdSince); ok && slices.Compare(version, since) < 0 {
		return false
	}
	before, ok := majorMinor(p.ContainerdBefore)
	return !ok || slices.Compare(version, before) < 0
}

// majorMinor returns the first two numbers of a version.
func majorMinor(version string) (numbers []int, ok bool) {
	var major, minor int
	_, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d", &major, &minor)
	return []int{major, minor}, err == nil
}

// messageFor returns the message of a problem on a node with this container runtime. A peer does not know the runtime,
// and its advice about containerd does not help on a node with another one.
func messageFor(p wire.Problem, runtime string) string {
	if !strings.HasPrefix(p.Reason, "Containerd") || runtime == "" || strings.HasPrefix(runtime, "containerd:") {
		return p.Message
	}
	return fmt.Sprintf("the container runtime is %s, and only containerd can pull images through Shoal. "+
		"Volumes with models work all the same. If no node has containerd, set peer.containerd.configure=false", runtime)
}
