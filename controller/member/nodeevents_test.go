package member

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestNodeEvents(t *testing.T) {
	recorder := events.NewFakeRecorder(8)
	p := &nodeEvents{events: recorder, recorded: map[string]map[string]string{}}
	node := func(name, runtime string) corev1.Node {
		return corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{ContainerRuntimeVersion: runtime}}}
	}
	nodes := []corev1.Node{node("old", "containerd://1.7.27"), node("new", "containerd://2.2.0")}
	look := func(message string, want ...string) {
		t.Helper()
		problems := map[string][]wire.Problem{}
		if message != "" {
			for _, name := range []string{"old", "new", "gone"} {
				problems[name] = []wire.Problem{{Reason: "ContainerdConfig", Message: message, ContainerdBefore: "2.2"}}
			}
		}
		p.record(nodes, problems)
		var got []string
		for len(recorder.Events) > 0 {
			got = append(got, <-recorder.Events)
		}
		if !slices.Equal(got, want) {
			t.Errorf("events %q, want %q", got, want)
		}
	}
	look("set config_path", "Warning ContainerdConfig set config_path")
	look("set config_path") // once
	look("move mirrors", "Warning ContainerdConfig move mirrors")
	look("") // corrected
	look("move mirrors", "Warning ContainerdConfig move mirrors")

	nodes = nodes[1:] // a node is deleted, and created again with the same name
	look("move mirrors")
	if len(p.recorded) != 1 {
		t.Errorf("messages of deleted nodes are kept: %v", p.recorded)
	}
	nodes = []corev1.Node{node("old", "containerd://1.7.27")}
	look("move mirrors", "Warning ContainerdConfig move mirrors")
}
