package member

import (
	"slices"
	"strings"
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

func TestProblemsByRuntime(t *testing.T) {
	colon := wire.Problem{Reason: "ContainerdConfig", Message: "one folder", ContainerdSince: "2.1"}
	between := wire.Problem{Reason: "ContainerdConfig", Message: "between", ContainerdSince: "2.0", ContainerdBefore: "2.3"}
	driver := wire.Problem{Reason: "DriverMissing", Message: "kubeletDir"}
	for _, c := range []struct {
		problem wire.Problem
		runtime string
		want    string // "" if the node is not affected
	}{
		{colon, "containerd://1.6.20~ds1", ""},
		{colon, "containerd://2.0.5-k3s1", ""},
		{colon, "containerd://2.1.0", "one folder"},
		{colon, "containerd://3.0.0", "one folder"},
		{colon, "", "one folder"},
		{between, "containerd://2.2.9", "between"},
		{between, "containerd://2.10.0", ""},
		{colon, "cri-o://1.33.2", "the container runtime is cri-o://1.33.2"},
		{driver, "cri-o://1.33.2", "kubeletDir"},
	} {
		got := ""
		if affects(c.problem, c.runtime) {
			got = messageFor(c.problem, c.runtime)
		}
		if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%q on %q: %q, want %q", c.problem.Message, c.runtime, got, c.want)
		}
	}
}
