package uninstall

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/kube"
)

// restoreNodes uses the peers' DaemonSet to undo Shoal's changes to the nodes. It changes the DaemonSet so that each
// Pod runs "shoal peer uninstall" with the same mounts, and waits for the result. The Pods stay until Helm deletes the
// DaemonSet.
func (cfg *Config) restoreNodes(ctx context.Context) error {
	sets := cfg.Kube.AppsV1().DaemonSets(cfg.Namespace)
	set, err := sets.Get(ctx, peerName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	peer := findContainer(set.Spec.Template.Spec.Containers, peerContainer)
	if peer == nil {
		return fmt.Errorf("DaemonSet %s has no container %s", peerName, peerContainer)
	}
	n := &nodes{
		selector: set.Spec.Selector, image: peer.Image, keepModels: cfg.KeepModels,
		dir: flagValue(peer.Args, "dir"), hosts: flagValue(peer.Args, "containerd-config"),
		hostRoot: flagValue(peer.Args, "host-root"), toml: flagValue(peer.Args, "containerd-toml"),
		socket: flagValue(peer.Args, "containerd-socket"), previous: flagValues(peer.Args, "previous-dir"),
	}
	patch, err := json.Marshal(n.patch())
	if err != nil {
		return err
	}
	set, err = sets.Patch(ctx, peerName, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	if err != nil {
		return err
	}
	states := map[string]string{} // why a node is not restored yet, or ""; entries outlive the node's Pod
	left, err := cfg.waitUntilNone(ctx, func() (int, error) {
		pods, err := cfg.pods(ctx, n.selector)
		if err != nil {
			return 0, err
		}
		now, err := sets.Get(ctx, peerName, metav1.GetOptions{})
		if err != nil {
			return 0, err
		}
		n.updateStates(states, pods)
		return countMissing(states, now, set.Generation), nil
	})
	if err != nil {
		return err
	}
	n.printResult(cfg, states, left)
	return cfg.reportRegistryFolder(ctx, append([]string{n.dir}, n.previous...))
}

// nodes is the configuration of the peers, as their DaemonSet has it.
type nodes struct {
	selector   *metav1.LabelSelector
	image      string
	dir, hosts string   // folders on each node; hosts is "" if Shoal has not configured containerd
	previous   []string // the peers' folders before dir
	// hostRoot and toml are --host-root and --containerd-toml of the peers, or "".
	hostRoot, toml string
	socket         string // of containerd, or ""
	keepModels     bool
}

// args returns the arguments of the command that restores a node. root is where the file system of the node is mounted.
func (n *nodes) args(root string) []string {
	args := []string{"peer", "uninstall", "--dir=" + root + n.dir}
	for _, dir := range n.previous {
		args = append(args, "--previous-dir="+root+dir)
	}
	if n.hosts != "" {
		args = append(args, "--containerd-config="+n.hosts, "--host-root="+cmp.Or(root, n.hostRoot))
		if n.toml != "" {
			args = append(args, "--containerd-toml="+n.toml)
		}
	}
	if n.socket != "" {
		args = append(args, "--containerd-socket="+root+n.socket)
	}
	if n.keepModels {
		args = append(args, "--keep-models")
	}
	return args
}

func (n *nodes) podArgs() []string { return append(n.args(""), "--wait", "--admin=127.0.0.1:7079") }

// patch returns the changes of the DaemonSet. Everything else stays, such as tolerations that the user has added.
func (n *nodes) patch() map[string]any {
	probe := map[string]any{"httpGet": map[string]any{"host": "127.0.0.1", "path": "/readyz", "port": 7079}, "periodSeconds": 1}
	return map[string]any{"spec": map[string]any{
		"updateStrategy": map[string]any{"type": "RollingUpdate", "rollingUpdate": map[string]any{"maxUnavailable": "100%", "maxSurge": 0}},
		"template": map[string]any{"spec": map[string]any{
			"containers": []any{map[string]any{"name": peerContainer, "args": n.podArgs(), "readinessProbe": probe}},
			// The Pods need no certificates. They would wait for ever for the volume if no controller has written its
			// ConfigMap.
			"volumes": []any{map[string]any{"$retainKeys": []string{"name", "emptyDir"}, "name": issuerVolume, "emptyDir": map[string]any{}}},
		}},
	}}
}

// updateStates updates the states of all nodes that have a Pod.
func (n *nodes) updateStates(states map[string]string, pods []corev1.Pod) {
	for i := range pods {
		p := &pods[i]
		node := member.NodeOfPeer(p)
		c := findContainer(p.Spec.Containers, peerContainer)
		if node == "" || c == nil {
			continue
		}
		if done, ok := states[node]; ok && done == "" {
			continue
		}
		switch {
		case !slices.Equal(c.Args, n.podArgs()):
			states[node] = "its old Pod has not ended"
		case p.DeletionTimestamp == nil && kube.PodIs(p, corev1.PodReady):
			states[node] = ""
		default:
			states[node] = notReadyReason(p)
		}
	}
}

// countMissing returns how many nodes are not restored yet.
func countMissing(states map[string]string, set *appsv1.DaemonSet, generation int64) int {
	var done int
	for _, state := range states {
		if state == "" {
			done++
		}
	}
	left := max(len(states), int(set.Status.DesiredNumberScheduled)) - done
	if set.Status.ObservedGeneration < generation {
		left = max(left, 1) // the DaemonSet controller has not seen the change yet
	}
	return left
}

func (n *nodes) printResult(cfg *Config, states map[string]string, left int) {
	var lines []string
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if why := states[node]; why != "" {
			lines = append(lines, fmt.Sprintf("  %s: %s", node, why))
		}
	}
	if done := len(states) - len(lines); done > 0 {
		models := "the models in " + n.dir + " are removed"
		if n.keepModels {
			models = "the models stay in " + n.dir
		}
		if n.hosts != "" {
			models = "containerd's configuration is as it was before Shoal, " + models
		}
		cfg.printf("Nodes that were restored: %d. On them, %s.", done, models)
	}
	if left == 0 {
		return
	}
	cfg.printf("Nodes that were not restored: %d.", left)
	for _, line := range lines {
		cfg.printf("%s", line)
	}
	cfg.printf("Run this as root on each of them when it is back:\n  ctr -n k8s.io run --rm --user 0 --mount type=bind,src=/,dst=/host,options=rbind:rw %s shoal-uninstall /shoal %s",
		n.image, strings.Join(n.args("/host"), " "))
}

// flagValue returns VALUE of the argument --name=VALUE, "" if there is none.
func flagValue(args []string, name string) string { return cmp.Or(flagValues(args, name)...) }

// flagValues returns VALUE of each argument --name=VALUE.
func flagValues(args []string, name string) (values []string) {
	for _, a := range args {
		if value, ok := strings.CutPrefix(a, "--"+name+"="); ok {
			values = append(values, value)
		}
	}
	return values
}

// notReadyReason returns why a Pod is not ready.
func notReadyReason(p *corev1.Pod) string {
	for _, c := range p.Status.ContainerStatuses {
		for _, s := range []corev1.ContainerState{c.State, c.LastTerminationState} {
			if s.Terminated != nil && s.Terminated.Message != "" {
				return strings.TrimSpace(s.Terminated.Message)
			}
		}
		if w := c.State.Waiting; w != nil {
			return strings.TrimSuffix(w.Reason+": "+w.Message, ": ")
		}
	}
	if p.Status.Phase == corev1.PodRunning {
		return "it is still working"
	}
	return "its Pod does not start"
}
