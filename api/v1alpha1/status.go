package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// Conditions of a ModelDistribution. They become true in this order, but Ready does not wait for Preloaded. If a
// condition is not true, its message says what to do.
const (
	// ConditionSourceResolved: the source was listed, and its revision is fixed.
	ConditionSourceResolved = "SourceResolved"
	// ConditionPackaged: one registry has the complete image.
	ConditionPackaged = "Packaged"
	// ConditionSynced: all registries have the image.
	ConditionSynced = "Synced"
	// ConditionDistributed: all clusters have their ModelReplica.
	ConditionDistributed = "Distributed"
	// ConditionPreloaded: all nodes that should preload the model have it, at the wanted tier.
	ConditionPreloaded = "Preloaded"
	// ConditionReady: all registries have the image, and Pods can use the model in all clusters. It does not depend on ConditionPreloaded.
	ConditionReady = "Ready"
	// ConditionHealthy: no cluster has a problem that a person should correct, such as peers that cannot reach each
	// other. It is not a step: it can be false while ConditionReady is true.
	ConditionHealthy = "Healthy"
	// ConditionDurable: the image outlasts the loss of a node. It exists only while the built-in registry is the only
	// one of the object. It is not a step either.
	ConditionDurable = "Durable"
	// ConditionSigned: all registries have a signature that the hub's policy accepts for the model's namespaces. It
	// exists only if a rule applies, or if the hub has a key. ConditionReady waits for it if a rule is enforced.
	ConditionSigned = "Signed"
)

// Conditions for Helm, Flux and Argo CD, by the conventions of kstatus. They exist only while they apply.
const (
	// ConditionStalled is Unknown while a problem keeps the object from becoming Ready, and true once that problem has
	// lasted. Shoal keeps trying. ModelReplicas and ModelDeliveries have it, too.
	ConditionStalled = "Stalled"
	// ConditionReconciling is true during a refresh, in which ConditionReady stays true.
	ConditionReconciling = "Reconciling"
)

// SignedAtAnnotation of a ModelDistribution makes the hub look for new signatures whenever its value changes.
const SignedAtAnnotation = "shoal.dev/signed-at"

// RefreshAnnotation makes the hub read the source again whenever it gets a new value, and move the ModelDistribution to
// the present files. That works only for the objects of the Pod annotation shoal.dev/use.
const RefreshAnnotation = "shoal.dev/refresh"

// ModelDistributionStatus is the state of a ModelDistribution. It is empty until the controller has seen the
// object.
type ModelDistributionStatus struct {
	// The generation of the spec that this status describes. It is 0 until the controller has seen the object.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// A summary of the conditions in one word.
	// +optional
	Phase Phase `json:"phase,omitempty"`
	// The revision of the source: the commit of a model hub, the digest of an image, or a digest of the list of all
	// files with their sizes and checksums.
	// +optional
	Revision string `json:"revision,omitempty"`
	// The digest of the image's index: sha256: and 64 hex digits. It is the same in all registries. It is set when
	// one registry has the complete image. From then on, the fields of the spec that determine the image are
	// immutable.
	// +optional
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	Digest string `json:"digest,omitempty"`
	// The version of the rules by which the image was packed. If all registries lose the image, it is packed again
	// by the same rules. An image without this field was packed by version 1.
	// +optional
	PackingRules int32 `json:"packingRules,omitempty"`
	// The files of the source that modelSource.weights and modelSource.quantization have left out, and how to get them.
	// +optional
	LeftOut string `json:"leftOut,omitempty"`
	// How far the packed files were verified against the source, for example "2 files by sha256, 1 file only by size".
	// It is empty for uploads, volumes and copied images, and if the image was found in a registry while its source was away.
	// +optional
	Verified string `json:"verified,omitempty"`
	// The endpoint of the model hub against which the packed files were verified. It stays when the spec gets another
	// one. The shared endpoint takes files from the image only if it reads this endpoint.
	// +optional
	SourceEndpoint string `json:"sourceEndpoint,omitempty"`
	// What the packing has noticed without failing, for example a pattern that matches no file.
	// +optional
	// +listType=atomic
	Warnings []string `json:"warnings,omitempty"`
	// Who can correct what keeps the model from being Ready. shoal explain and the Events of Pods show it.
	// +optional
	Problem *ProblemStatus `json:"problem,omitempty"`
	// The size of the image in bytes: all blobs that a registry stores for it.
	// +optional
	Bytes int64 `json:"bytes,omitempty"`
	// The size of the source in bytes, for as long as spec.maxBytes is less.
	// +optional
	NeededBytes int64 `json:"neededBytes,omitempty"`
	// The progress of the packing.
	// +optional
	Packing *PackingStatus `json:"packing,omitempty"`
	// The registries, in the order of the spec.
	// +optional
	// +listType=map
	// +listMapKey=reference
	Registries []RegistryStatus `json:"registries,omitempty"`
	// The image to sign, as host/repository@digest. Its signatures are copied to the other registries. It is in the
	// registry that the model was packed into, for as long as the spec names that one.
	// +optional
	FirstImage string `json:"firstImage,omitempty"`
	// The image in the built-in registry, as host/repository:tag, for as long as this object keeps one there.
	// +optional
	BuiltInImage string `json:"builtInImage,omitempty"`
	// Where shoal distribute sends the model's files. It is set only during an upload.
	// +optional
	Upload *UploadStatus `json:"upload,omitempty"`
	// The value of the annotation shoal.dev/refresh for which the last refresh has ended.
	// +optional
	Refreshed string `json:"refreshed,omitempty"`
	// Why that refresh has left the model as it was. Empty after a success.
	// +optional
	RefreshError string `json:"refreshError,omitempty"`
	// The images that refreshes have replaced. The first is the one to which shoal refresh --undo goes back. The
	// others are listed while Pods use them.
	// +optional
	// +listType=atomic
	Earlier []EarlierImage `json:"earlier,omitempty"`
	// The image that a model which Pods have named gets back. It replaces status.digest while the model is idle.
	// +optional
	Recorded *PackedImage `json:"recorded,omitempty"`
	// Why such a model keeps its room, although no Pod uses it.
	// +optional
	NotFreed string `json:"notFreed,omitempty"`
	// Whether the Pods that have named the model get it before it is packed, or why not. It goes after the packing.
	// +optional
	Draft *DraftStatus `json:"draft,omitempty"`
	// The clusters, by name. They include clusters that are no longer chosen but still have the model.
	// +optional
	// +listType=map
	// +listMapKey=name
	Clusters []ClusterStatus `json:"clusters,omitempty"`
	// The columns of kubectl get.
	// +optional
	Summary Summary `json:"summary,omitzero"`
	// SourceResolved, Packaged, Synced, Distributed, Preloaded, Ready, Healthy, Durable, Signed, Stalled and Reconciling.
	// +optional
	// +listType=map
	// +listMapKey=type
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// Phase summarizes the conditions. It contains no additional information.
//
// +kubebuilder:validation:Enum=Pending;Packing;Syncing;Distributing;Preloading;Ready;Failed;Paused;Deleting;Idle
type Phase string

const (
	// PhasePending: the source has not been listed yet.
	PhasePending Phase = "Pending"
	// PhasePacking: the model is being packed into the first registry.
	PhasePacking Phase = "Packing"
	// PhaseSyncing: at least one registry lacks the image.
	PhaseSyncing Phase = "Syncing"
	// PhaseDistributing: Pods of at least one cluster cannot use the model yet.
	PhaseDistributing Phase = "Distributing"
	// PhaseReady: Pods can use the model in all clusters.
	PhaseReady Phase = "Ready"
	// PhaseFailed: the model could not be packed, or another ModelDistribution has the same image. The conditions say why.
	// Shoal repeats a failed packing, but a user may have to correct the cause.
	PhaseFailed Phase = "Failed"
	// PhasePaused: spec.paused is true.
	PhasePaused Phase = "Paused"
	// PhaseDeleting: the replicas, and the images if the spec says so, are being deleted.
	PhaseDeleting Phase = "Deleting"
	// PhaseIdle: no Pod uses a model that Pods have named, and its image has made room for another one. The next Pod brings it back.
	PhaseIdle Phase = "Idle"
)

// PackingStatus is the progress of a packing in bytes of the model's files. DoneBytes and ReusedBytes add up to
// TotalBytes in the end.
type PackingStatus struct {
	// The size of all files.
	// +optional
	TotalBytes int64 `json:"totalBytes,omitempty"`
	// The files that were read, packed and pushed.
	// +optional
	DoneBytes int64 `json:"doneBytes,omitempty"`
	// The files in layers that the registry already has from another version. They are neither read nor pushed.
	// +optional
	ReusedBytes int64 `json:"reusedBytes,omitempty"`
	// The current rate in bytes per second, 0 if nothing is being packed.
	// +optional
	BytesPerSecond int64 `json:"bytesPerSecond,omitempty"`
}

// UploadStatus is the hub's answer to the annotation shoal.dev/upload. It contains no secret.
type UploadStatus struct {
	// The value of the annotation.
	Key string `json:"key"`
	// The namespace of the built-in registry. It is empty while the upload cannot begin.
	// +optional
	Namespace string `json:"namespace,omitempty"`
	// The certificate authorities that may have signed the registry's certificate, in PEM.
	// +optional
	Authorities string `json:"authorities,omitempty"`
	// Whether the upload cannot begin until a person has corrected something.
	// +optional
	Refused bool `json:"refused,omitempty"`
	// Why the upload cannot begin.
	// +optional
	Message string `json:"message,omitempty"`
	// The answer to the upload's latest request for room.
	// +optional
	Room *UploadRoom `json:"room,omitempty"`
}

// UploadRoom says whether unused images make room for an upload that the built-in registry has refused.
type UploadRoom struct {
	// The request: the value of the annotation shoal.dev/room.
	Request string `json:"request"`
	// Whether another try may succeed soon.
	// +optional
	MayFit bool `json:"mayFit,omitempty"`
}

// RegistryStatus is the state of one registry.
type RegistryStatus struct {
	// The image in the registry, as host/repository:tag.
	Reference string `json:"reference"`
	// The digest of the image in the registry: sha256: and 64 hex digits.
	// +optional
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	Digest string `json:"digest,omitempty"`
	// How many of status.bytes the registry has.
	// +optional
	Bytes int64 `json:"bytes,omitempty"`
	// The state in one word.
	State RegistryState `json:"state"`
	// What is wrong or missing, and what to do.
	// +optional
	Message string `json:"message,omitempty"`
	// The pace of the packing or copy into this registry, while it runs.
	// +optional
	Transfer *TransferStatus `json:"transfer,omitempty"`
}

// TransferStatus describes about the last 20 seconds of a packing or copy. It is renewed together with other
// changes of the status, or else after 30 seconds.
type TransferStatus struct {
	// The step for which the others wait: Reading, Hashing or Writing.
	Slowest string `json:"slowest"`
	// The rate in bytes per second, without the time in which there was nothing to send.
	// +optional
	BytesPerSecond int64 `json:"bytesPerSecond,omitempty"`
	// When the hub took these figures.
	// +optional
	MeasuredAt metav1.Time `json:"measuredAt,omitzero"`
}

// RegistryState is the state of one registry.
//
// +kubebuilder:validation:Enum=Pending;Pushing;Copying;Synced;Failed
type RegistryState string

const (
	// RegistryPending: nothing was sent to the registry yet.
	RegistryPending RegistryState = "Pending"
	// RegistryPushing: the model is being packed into the registry.
	RegistryPushing RegistryState = "Pushing"
	// RegistryCopying: the image is being copied from another registry.
	RegistryCopying RegistryState = "Copying"
	// RegistrySynced: the registry has the image and everything that refers to it, such as signatures.
	RegistrySynced RegistryState = "Synced"
	// RegistryFailed: the message says what failed. Shoal tries again.
	RegistryFailed RegistryState = "Failed"
)

// ClusterStatus is the state of one cluster.
type ClusterStatus struct {
	// The name of the cluster.
	Name string `json:"name"`
	// The name of the ModelReplica in the cluster, empty if there is none.
	// +optional
	Replica string `json:"replica,omitempty"`
	// The image that the cluster pulls, as host/repository@digest.
	// +optional
	Reference string `json:"reference,omitempty"`
	// Whether Pods in the cluster can use the model.
	// +optional
	Ready bool `json:"ready,omitempty"`
	// Whether the hub cannot reach the cluster. The other fields then have their last known values.
	// +optional
	Unreachable bool `json:"unreachable,omitempty"`
	// What is wrong or missing, and what to do.
	// +optional
	Message string `json:"message,omitempty"`
	// Whether the cluster has found no Pod that names the model's claim. It looks only for checkpoints.
	// +optional
	ClaimUnused bool `json:"claimUnused,omitempty"`
	// The nodes that should preload the model.
	// +optional
	Nodes NodesStatus `json:"nodes,omitzero"`
}

// NodesStatus counts the nodes of one cluster that should preload the model.
type NodesStatus struct {
	// All of these nodes.
	// +optional
	Wanted int32 `json:"wanted,omitempty"`
	// Nodes that have the complete, verified model on disk.
	// +optional
	OnDisk int32 `json:"onDisk,omitempty"`
	// Nodes that also have the complete model in memory, as measured in the page cache.
	// +optional
	InMemory int32 `json:"inMemory,omitempty"`
	// Nodes that have all of preloadConfig.images: in containerd, or a private image in Shoal's store.
	// +optional
	WithImages int32 `json:"withImages,omitempty"`
	// Nodes that throttle the transfer, because Pods there wait for CPU, disk or memory.
	// +optional
	Throttled int32 `json:"throttled,omitempty"`
	// When the last node is expected to have the model. Empty if all nodes have it, or if there is no estimate.
	// +optional
	ReadyAt *metav1.Time `json:"readyAt,omitempty"`
	// Nodes that cannot get the model without help.
	// +optional
	Failed int32 `json:"failed,omitempty"`
	// The errors of up to 16 of these nodes. A ModelDistribution lists at most 64 nodes of all clusters together.
	// +optional
	// +listType=map
	// +listMapKey=node
	// +kubebuilder:validation:MaxItems=16
	Failures []NodeFailure `json:"failures,omitempty"`
	// Nodes on which containerd has a second copy of an image volume, instead of links to Shoal's files. The condition
	// Preloaded of the cluster's ModelReplica says why.
	// +optional
	SecondCopies int32 `json:"secondCopies,omitempty"`
	// Whether new Pods prefer the nodes that have the model.
	// +optional
	Preferred bool `json:"preferred,omitempty"`
}

// NodeFailure is why a node cannot get the model.
type NodeFailure struct {
	// The name of the node.
	Node string `json:"node"`
	// The reason in one CamelCase word: TransferFailed or NotSigned. The message says what happened.
	Reason string `json:"reason"`
	// What happened, and what to do.
	// +optional
	Message string `json:"message,omitempty"`
}

// Summary has the columns of kubectl get.
type Summary struct {
	// How much of the model is packed, for example 61%.
	// +optional
	Packed string `json:"packed,omitempty"`
	// Registries that have the image, of all registries, for example 2/2.
	// +optional
	Registries string `json:"registries,omitempty"`
	// Clusters where Pods can use the model, of all chosen clusters, for example 3/3.
	// +optional
	Clusters string `json:"clusters,omitempty"`
	// Nodes that have the model, of all nodes that should preload it, for example 12/12.
	// +optional
	Preloaded string `json:"preloaded,omitempty"`
	// Nodes that have the complete model in memory, of the same nodes, for example 11/12.
	// +optional
	InMemory string `json:"inMemory,omitempty"`
}
