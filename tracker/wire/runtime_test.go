package wire

import (
	"strings"
	"testing"
)

func TestProblemsByRuntime(t *testing.T) {
	colon := Problem{Reason: "ContainerdConfig", Message: "one folder", ContainerdSince: "2.1"}
	between := Problem{Reason: "ContainerdConfig", Message: "between", ContainerdSince: "2.0", ContainerdBefore: "2.3"}
	patches := Problem{Reason: "ContainerdConfig", Message: "patches", ContainerdSince: "2.4", ContainerdBefore: "2.4.4"}
	driver := Problem{Reason: "DriverMissing", Message: "kubeletDir"}
	for _, c := range []struct {
		problem Problem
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
		{patches, "containerd://2.3.9", ""},
		{patches, "containerd://2.4.3-k3s1", "patches"},
		{patches, "containerd://2.4.4", ""},
		{patches, "containerd://2.4.10", ""},
		{colon, "cri-o://1.33.2", "the container runtime is cri-o://1.33.2"},
		{driver, "cri-o://1.33.2", "kubeletDir"},
	} {
		got := ""
		if p, ok := c.problem.On(c.runtime); ok {
			got = p.Message
		}
		if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%q on %q: %q, want %q", c.problem.Message, c.runtime, got, c.want)
		}
	}
}
