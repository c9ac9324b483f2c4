package registrypod

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/builtin"
)

const (
	// startTime is how long the Pod may wait before that counts as a problem. Its node may first have to start its peer.
	startTime = 2 * time.Minute
	// awayTime is the same if the node with its disk is away. A review normally ends before it.
	awayTime = 15 * time.Second
)

// describe returns what the statuses of ModelDistributions say about the volume.
func describe(cfg Config, o objects) builtin.Storage {
	if o.wantsStorage(inBucket) {
		return builtin.Storage{Bound: true, Problem: describeMove(cfg, o)}
	}
	s := builtin.Storage{Bound: o.claim != nil && o.claim.Spec.VolumeName != "" && o.volume != nil, Problem: findProblem(cfg, o)}
	if o.nodeTrouble() != "" && o.now.Sub(o.pod.CreationTimestamp.Time) > awayTime {
		s.Problem, s.NodeAway = describeWait(cfg, o), true
	}
	if !s.Bound || !o.onNodeDisk() && !isLocal(o.volume) {
		return s
	}
	why := "there is no default StorageClass"
	switch class := classOf(o.claim); {
	case !o.onNodeDisk():
		why = "its StorageClass makes such volumes"
	case cfg.NodeDisk:
		s.NotDurable = "the built-in registry uses the disk of one node, because the Helm value registry.storage.nodeDisk says so"
		return s
	case class != "":
		why = "the StorageClass " + class + " made no volume in time"
	}
	s.NotDurable = fmt.Sprintf("the built-in registry uses the disk of one node, because %s. To change that, name a registry in "+
		"spec.targets.registries, or set the Helm value registry.storage.className and run %s", why, deleteClaim(cfg))
	return s
}

// describeWait says what is missing while the node with the disk is away, and how the wait ends.
func describeWait(cfg Config, o objects) string {
	text := fmt.Sprintf("no node can run it, because its disk is on the node %s, which %s. ", o.diskNode(), o.nodeTrouble())
	remedy := "Bring the node back"
	if o.node != nil && o.node.Spec.Unschedulable {
		remedy = "When the node is back, run kubectl uncordon " + o.diskNode()
	}
	if o.diskStays != "" {
		text += "Shoal waits, because " + o.diskStays
	} else {
		text += fmt.Sprintf("After %s, it moves to another node if its models can be packed again", cfg.patience())
	}
	return text + ". " + remedy + ". To start empty on another node instead, run " + deleteClaim(cfg)
}

func deleteClaim(cfg Config) string {
	return fmt.Sprintf("kubectl delete pvc %s -n %s, which gives up its images", builtin.Name, cfg.Namespace)
}

// isLocal reports whether a volume is a folder or disk of one node, as those of kind, k3s and minikube are.
func isLocal(volume *corev1.PersistentVolume) bool {
	if volume.Spec.HostPath != nil || volume.Spec.Local != nil {
		return true
	}
	if volume.Spec.NodeAffinity == nil || volume.Spec.NodeAffinity.Required == nil {
		return false
	}
	return slices.ContainsFunc(volume.Spec.NodeAffinity.Required.NodeSelectorTerms, func(term corev1.NodeSelectorTerm) bool {
		return slices.ContainsFunc(term.MatchExpressions, func(e corev1.NodeSelectorRequirement) bool {
			return e.Key == corev1.LabelHostname && e.Operator == corev1.NodeSelectorOpIn && len(e.Values) == 1
		})
	})
}

// findProblem returns what a person has to correct, or "".
func findProblem(cfg Config, o objects) string {
	waits := o.pod != nil && !o.isRunning() && o.now.Sub(o.pod.CreationTimestamp.Time) > startTime
	switch {
	case o.claim == nil:
	case o.isUnbound() && o.volume == nil && !cfg.HasPeers && classOf(o.claim) == "":
		return "it has no volume, because this cluster has neither a default StorageClass nor peers: set the Helm value registry.storage.className"
	case o.isUnbound() && o.volume == nil && waits && (cfg.Class != "" || !cfg.HasPeers):
		return fmt.Sprintf("the StorageClass %s makes no volume: correct the Helm value registry.storage.className, "+
			"or run kubectl describe pvc %s -n %s. For another size, set the Helm value registry.storage.size "+
			"and wait for the new controller, then run %s", classOf(o.claim), builtin.Name, cfg.Namespace, deleteClaim(cfg))
	case o.claim.Spec.VolumeName != "" && cfg.Class != "" && (cfg.Class != classOf(o.claim) || o.onNodeDisk()):
		return "its volume is not of the class in the Helm value registry.storage.className: to get a new one, run " + deleteClaim(cfg)
	case !waits || o.claim.Spec.VolumeName == "":
	case o.pod.Spec.NodeName == "":
		return "no node can run it with its volume. Run " + builtin.Describe + ". If that volume is lost, run " + deleteClaim(cfg)
	case o.onNodeDisk() && !hasDriver(o.drivers):
		return fmt.Sprintf("its node %s runs no peer, which would give it a disk: set the Helm values registry.nodeSelector and "+
			"registry.tolerations to nodes with peers, or set registry.storage.className", o.pod.Spec.NodeName)
	}
	return describeMove(cfg, o)
}

func hasDriver(node *storagev1.CSINode) bool {
	return node != nil && slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == member.Driver })
}
