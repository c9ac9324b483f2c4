package registrypod

import (
	"cmp"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube"
)

// classPatience is how long a StorageClass may take to make a volume. A default class without its driver is common.
const classPatience = 2 * time.Minute

// objects are those of the registry. One that does not exist is nil.
type objects struct {
	now   time.Time
	set   *appsv1.StatefulSet
	pod   *corev1.Pod
	claim *corev1.PersistentVolumeClaim
	// volume is that of the claim. Without one, it is the volume on a node's disk.
	volume *corev1.PersistentVolume
	// hasUnusedClaim means that a registry in a bucket still has a claim. claim and volume are nil.
	hasUnusedClaim bool
	// node is the node of nodeName. drivers are its CSI drivers, while the Pod waits for the node's disk.
	node    *corev1.Node
	drivers *storagev1.CSINode
	// record is what recordAnnotation should say, or nil if that is not known.
	record *string
	// diskStays is why the disk of a node that is away must not be given up, or "".
	diskStays string
	// needsReview means that diskStays is too old to act on.
	needsReview bool
}

func (o objects) onNodeDisk() bool { return o.volume != nil && o.volume.Name == builtin.Name }

// hasNodeDisk reports whether the claim is bound to the disk of a node, and stays.
func (o objects) hasNodeDisk() bool {
	return o.onNodeDisk() && o.claim != nil && o.claim.Spec.VolumeName != "" && o.claim.DeletionTimestamp == nil
}

// isTiedToNode reports whether the claim has the disk of a known node.
func (o objects) isTiedToNode() bool { return o.hasNodeDisk() && o.diskNode() != "" }

// isUntied reports whether the claim has the disk of whichever node runs the Pod.
func (o objects) isUntied() bool { return o.hasNodeDisk() && o.diskNode() == "" }

func (o objects) isScheduled() bool { return o.pod != nil && o.pod.Spec.NodeName != "" }

// nodeTrouble says why the registry cannot run on the node with its disk, such as "is cordoned", or returns "".
func (o objects) nodeTrouble() string {
	if !o.isTiedToNode() || o.pod == nil {
		return ""
	}
	switch {
	case o.node == nil:
		return "is deleted"
	case !kube.NodeIsReady(o.node):
		return "is not ready"
	case o.node.Spec.Unschedulable && !o.isScheduled():
		return "is cordoned"
	}
	return ""
}

func (o objects) isRunning() bool {
	return o.pod != nil && o.pod.DeletionTimestamp == nil && o.pod.Status.Phase == corev1.PodRunning
}

// diskNode returns the node whose disk has the images, or "".
func (o objects) diskNode() string {
	if !o.onNodeDisk() {
		return ""
	}
	return o.volume.Annotations[builtin.NodeAnnotation]
}

// nodeName returns the node of the Pod, or the one for which it waits.
func (o objects) nodeName() string {
	if o.isScheduled() {
		return o.pod.Spec.NodeName
	}
	return o.diskNode()
}

// step is one request to the API server.
type step struct {
	what           string
	create, remove client.Object
	force          bool // remove a Pod without waiting for its kubelet
	change, before client.Object
}

// plan returns the next step, or nil. Each step follows from the objects alone, so a restart loses nothing.
func plan(cfg Config, o objects) *step {
	if o.set == nil {
		return nil
	}
	if o.wantsStorage(inBucket) {
		return replacePod(cfg, o)
	}
	for _, rule := range []func(Config, objects) *step{
		tieDisk, replacePod, provideClaim, provideNodeDisk, rebindDisk, noteInstallation,
		keepRecord, giveUpDisk, retainVolume, growClaim,
	} {
		if todo := rule(cfg, o); todo != nil {
			return todo
		}
	}
	return nil
}

func replacePod(_ Config, o objects) *step {
	if o.pod == nil {
		return nil
	}
	status := o.set.Status
	isEnding := o.pod.DeletionTimestamp != nil
	nodeIsDeleted := o.isScheduled() && o.node == nil
	cannotEnd := isEnding && o.isScheduled() && !kube.NodeIsReady(o.node)
	isOutdated := status.ObservedGeneration == o.set.Generation &&
		o.pod.Labels[appsv1.StatefulSetRevisionLabel] != status.UpdateRevision
	holdsDeletedClaim := o.isScheduled() && o.claim != nil && o.claim.DeletionTimestamp != nil
	switch {
	case nodeIsDeleted || cannotEnd:
		// Kubernetes would wait for ever for the kubelet of a lost node. The volume attaches to one node at a time,
		// and a bucket has one owner.
		return &step{what: "delete the Pod from its lost node", remove: o.pod, force: true}
	case isEnding:
		return nil
	case isOutdated:
		return &step{what: "replace the Pod after an upgrade", remove: o.pod}
	case holdsDeletedClaim:
		return &step{what: "delete the Pod, which keeps its deleted claim", remove: o.pod}
	}
	return nil
}

func provideClaim(cfg Config, o objects) *step {
	switch {
	case o.claim == nil && o.hasEarlierDisk(cfg):
		return &step{what: "claim the earlier disk of the node " + o.diskNode(), create: claimFor(cfg, o.volume)}
	case o.claim == nil:
		return &step{what: "create the claim " + builtin.Name, create: newClaim(cfg)}
	case o.isUnbound() && cfg.choosesClass() && cfg.Class != classOf(o.claim):
		return &step{what: "replace the empty claim of another StorageClass", remove: o.claim}
	}
	return nil
}

// choosesClass reports whether Class replaces the default StorageClass. "" then means none.
func (cfg Config) choosesClass() bool { return cfg.Class != "" || cfg.NodeDisk }

func (o objects) isUnbound() bool {
	return o.claim != nil && o.claim.DeletionTimestamp == nil && o.claim.Spec.VolumeName == ""
}

func classOf(claim *corev1.PersistentVolumeClaim) string {
	if claim.Spec.StorageClassName == nil {
		return ""
	}
	return *claim.Spec.StorageClassName
}

// provideNodeDisk gives a claim the disk of a node if no StorageClass gives it a volume. Kubernetes binds a volume that
// names its claim, whatever the class of that claim is.
func provideNodeDisk(cfg Config, o objects) *step {
	if !o.isUnbound() || !cfg.HasPeers {
		return nil
	}
	if o.volume != nil {
		if o.volume.DeletionTimestamp == nil && !o.volumeNamesClaim() {
			return &step{what: "delete the volume of an earlier claim", remove: o.volume}
		}
		return nil
	}
	classGivesNone := classOf(o.claim) == "" || o.now.Sub(o.claim.CreationTimestamp.Time) > classPatience
	if cfg.Class == "" && classGivesNone {
		return &step{what: "create a volume on the disk of a node", create: newNodeVolume(o.claim)}
	}
	return nil
}

// volumeNamesClaim reports whether the volume is reserved for the present claim. Both must exist.
func (o objects) volumeNamesClaim() bool {
	return o.volume.Spec.ClaimRef != nil && o.volume.Spec.ClaimRef.UID == o.claim.UID
}

// keepRecord notes on the claim which images cannot be had again.
func keepRecord(_ Config, o objects) *step {
	if o.record == nil {
		return nil
	}
	if record, known := o.claim.Annotations[recordAnnotation]; known && record == *o.record {
		return nil
	}
	noted := o.claim.DeepCopy()
	metav1.SetMetaDataAnnotation(&noted.ObjectMeta, recordAnnotation, *o.record)
	return &step{what: "note the only copies on the claim " + builtin.Name, change: noted, before: o.claim}
}

// tieDisk ties the volume to the node that the scheduler has chosen. It comes before all other steps: until
// then, the next Pod could start on another node, and leave the first uploads behind.
func tieDisk(_ Config, o objects) *step {
	if o.isUntied() && o.isRunning() && o.node != nil {
		return &step{what: "keep the registry on the node " + o.node.Name, change: tiedTo(o.volume, o.node), before: o.volume}
	}
	return nil
}

// giveUpDisk deletes the claim if its node stays away, and everything on the disk can be had again.
func giveUpDisk(cfg Config, o objects) *step {
	waitsForNode := o.nodeTrouble() != "" && !o.isScheduled()
	if !waitsForNode {
		return nil
	}
	nodeStaysAway := o.node == nil || o.hasWaited(cfg)
	losesNothing := o.diskStays == "" && !o.needsReview
	if nodeStaysAway && losesNothing {
		return &step{what: "give up the disk of the lost node " + o.diskNode(), remove: o.claim}
	}
	return nil
}

// hasWaited reports whether the Pod has been without a node for too long.
func (o objects) hasWaited(cfg Config) bool {
	return o.pod.Spec.NodeName == "" && o.now.Sub(o.pod.CreationTimestamp.Time) > cfg.patience()
}

func (cfg Config) patience() time.Duration { return cmp.Or(cfg.Patience, builtin.DefaultPatience) }

func growClaim(cfg Config, o objects) *step {
	if cfg.KeepSize || o.onNodeDisk() || o.claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	if o.claim.Spec.Resources.Requests.Storage().Cmp(cfg.Size) >= 0 {
		return nil
	}
	grown := o.claim.DeepCopy()
	grown.Spec.Resources.Requests[corev1.ResourceStorage] = cfg.Size
	return &step{what: "raise the size of the claim " + builtin.Name + " to the Helm value registry.storage.size", change: grown, before: o.claim}
}

// retainVolume keeps a StorageClass from deleting the uploads with Shoal's namespace.
func retainVolume(_ Config, o objects) *step {
	isOfClaim := o.volume != nil && o.volumeNamesClaim() && o.claim.DeletionTimestamp == nil
	if !isOfClaim || o.volume.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		return nil
	}
	retained := o.volume.DeepCopy()
	retained.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return &step{what: "give the volume " + o.volume.Name + " the reclaim policy Retain", change: retained, before: o.volume}
}

func objectMeta(namespace string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: builtin.Name, Namespace: namespace, Labels: map[string]string{
		"app.kubernetes.io/part-of": "shoal", "app.kubernetes.io/name": "shoal", "app.kubernetes.io/component": "registry",
	}}
}

func newClaim(cfg Config) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: objectMeta(cfg.Namespace), Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
		Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: cfg.Size}},
	}}
	claim.Annotations = map[string]string{recordAnnotation: ""}
	if cfg.choosesClass() { // otherwise the API server fills in the default class, if there is one
		claim.Spec.StorageClassName = &cfg.Class
	}
	return claim
}

// newNodeVolume returns a volume that any node with a peer can mount. Its capacity limits nothing.
func newNodeVolume(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{ObjectMeta: objectMeta(""), Spec: corev1.PersistentVolumeSpec{
		Capacity: claim.Spec.Resources.Requests, AccessModes: claim.Spec.AccessModes,
		PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
		ClaimRef: &corev1.ObjectReference{
			Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID,
		},
		PersistentVolumeSource: corev1.PersistentVolumeSource{
			CSI: &corev1.CSIPersistentVolumeSource{Driver: member.Driver, VolumeHandle: builtin.Name},
		},
	}}
}

// tiedTo returns a copy of a volume that only one node can mount. Kubernetes lets a volume get its node affinity once.
func tiedTo(volume *corev1.PersistentVolume, node *corev1.Node) *corev1.PersistentVolume {
	volume = volume.DeepCopy()
	metav1.SetMetaDataAnnotation(&volume.ObjectMeta, builtin.NodeAnnotation, node.Name)
	volume.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{{
			Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node.Labels[corev1.LabelHostname]},
		}}}},
	}}
	return volume
}
