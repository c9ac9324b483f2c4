package member

import (
	"maps"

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
			if problem, ok := problem.On(node.Status.NodeInfo.ContainerRuntimeVersion); ok {
				messages[problem.Reason] = problem.Message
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
