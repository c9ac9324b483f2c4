package wire

import (
	"fmt"
	"slices"
	"strings"
)

// On returns the problem as it is on a node with this container runtime, such as containerd://2.1.4. A peer does not know
// the runtime. ok is false if the node does not have the problem.
func (p Problem) On(runtime string) (_ Problem, ok bool) {
	if !p.affects(runtime) {
		return Problem{}, false
	}
	if strings.HasPrefix(p.Reason, "Containerd") && runtime != "" && !strings.HasPrefix(runtime, "containerd:") {
		p.Message = fmt.Sprintf("the container runtime is %s, and only containerd can pull images through Shoal. "+
			"Volumes with models work all the same. If no node has containerd, set peer.containerd.configure=false", runtime)
	}
	return p, true
}

// affects compares versions. For example, ContainerdBefore "2.2" affects containerd://2.1.4, but not containerd://2.2.0.
// A limit may also be a patch release, such as "2.4.4".
func (p Problem) affects(runtime string) bool {
	version, ok := numbersOf(strings.TrimPrefix(runtime, "containerd://"))
	if !ok {
		return true
	}
	if since, ok := numbersOf(p.ContainerdSince); ok && slices.Compare(version, since) < 0 {
		return false
	}
	before, ok := numbersOf(p.ContainerdBefore)
	return !ok || slices.Compare(version, before) < 0
}

// numbersOf returns the three numbers of a version. The third one may be missing, and is then 0.
func numbersOf(version string) (numbers []int, ok bool) {
	var major, minor, patch int
	count, _ := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d.%d", &major, &minor, &patch)
	return []int{major, minor, patch}, count >= 2
}
