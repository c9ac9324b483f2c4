package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Conditions of a ModelReplica. If a condition is not true, its message says what to do.
const (
	// ConditionVolumesReady: all PVCs are bound, and nodes have the CSI driver that mounts them. For image volumes, the
	// cluster supports them.
	ConditionVolumesReady = "VolumesReady"
	// ConditionImageReadable: the region's mirror can read the image.
	ConditionImageReadable = "ImageReadable"
	// ConditionPreloaded: all nodes that should preload the model have it, at the wanted tier.
	ConditionPreloaded = "Preloaded"
	// ConditionReady: Pods can use the model. It requires VolumesReady and ImageReadable. Preloading only makes Pods
	// start faster.
	ConditionReady = "Ready"
	// ConditionHealthy: mirrors, tracker and peers work, and no Pod waits for the model in vain. It can be false while
	// ConditionReady is true. Its message lists all problems.
	ConditionHealthy = "Healthy"
	// ConditionSigned exists only while nodes miss a signature, and is then false.
	ConditionSigned = "Signed"
)

// SuccessorAnnotation is "true" on a deleted ModelReplica if the hub wants to create another one with its name. The
// cluster then does not wait for the Pods that use the volumes, and keeps the volumes for the new ModelReplica.
const SuccessorAnnotation = "shoal.dev/successor"

// LabelsAnnotation has the labels of the ModelDistribution, as in a=b,c=d. Volumes select models by them.
const LabelsAnnotation = "shoal.dev/labels"

// SourceAnnotation names the repository of a model hub from which the image was packed, as a hash. The shared endpoint
// gives the image's files to the readers of that repository. It is no field, because clusters of 0.6.0 would
// refuse it.
const SourceAnnotation = "shoal.dev/source-repository"

// CreatedAnnotation is when a ModelDistribution with labels was created, in RFC 3339. The link "latest" of a volume
// leads to the newest one. The ModelReplica's own time depends on when its cluster could be reached.
const CreatedAnnotation = "shoal.dev/created"

// DistributionAnnotations returns the keys of the annotations that describe the ModelDistribution.
func DistributionAnnotations() []string {
	return []string{LabelsAnnotation, SourceAnnotation, CreatedAnnotation, v1alpha1.CheckpointAnnotation}
}

// ModelReplica is one version of a model in one cluster.
//
// Its name is NAMESPACE.NAME of the ModelDistribution on the hub. Names are unique, because the names of
// namespaces contain no dots.
//
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,shortName=mrep
// +kubebuilder:metadata:labels="app.kubernetes.io/part-of=shoal"
// +kubebuilder:printcolumn:name="Model",type=string,JSONPath=`.spec.modelName`
// +kubebuilder:printcolumn:name="Version",type=string,JSONPath=`.spec.modelVersion`
// +kubebuilder:printcolumn:name="Volume",type=string,JSONPath=`.spec.volume`
// +kubebuilder:printcolumn:name="Ready",type=string,JSONPath=`.status.conditions[?(@.type=="Ready")].status`
// +kubebuilder:printcolumn:name="In Memory",type=string,JSONPath=`.status.inMemory`
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.metadata.creationTimestamp`
type ModelReplica struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// The desired state. The hub writes it.
	Spec ModelReplicaSpec `json:"spec"`
	// The current state. The cluster writes it.
	// Its default keeps Helm and Flux from taking a new object for ready.
	// +optional
	// +kubebuilder:default={observedGeneration: 0}
	Status ModelReplicaStatus `json:"status,omitzero"`
}

// ModelReplicaList is a list of ModelReplicas.
//
// +kubebuilder:object:root=true
type ModelReplicaList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []ModelReplica `json:"items"`
}

// ModelReplicaSpec is what the hub wants in the cluster. The files of a replica never change: a new digest needs
// a new ModelReplica.
//
// +kubebuilder:validation:XValidation:rule=`self.modelName == oldSelf.modelName && self.modelVersion == oldSelf.modelVersion && self.claimName == oldSelf.claimName && self.reference.split('@')[1] == oldSelf.reference.split('@')[1]`,message="a replica is one image under one name: delete it and create one for the other modelName, modelVersion, claimName or digest"
type ModelReplicaSpec struct {
	// The name of the model.
	ModelName v1alpha1.ModelName `json:"modelName"`
	// The version of the model.
	ModelVersion v1alpha1.ModelVersion `json:"modelVersion"`
	// The image that this cluster pulls, as host/repository@sha256:digest. The registry may change, the digest must
	// not.
	// +kubebuilder:validation:MaxLength=512
	// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+@sha256:[0-9a-f]{64}$')`,message="give the image by its digest, and without a tag: host/repository@sha256:digest"
	Reference string `json:"reference"`
	// The digests of images in the same repository that a refresh has replaced. Nodes may still read them, for the
	// Pods that have mounted them.
	// +optional
	// +listType=set
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:Pattern=`^sha256:[0-9a-f]{64}$`
	EarlierImages []string `json:"earlierImages,omitempty"`
	// The Secret (kubernetes.io/dockerconfigjson) with which the region's mirror pulls the image. The hub writes it
	// into the namespace of Shoal in this cluster. A name NAMESPACE.NAME.pull is accepted too.
	// +optional
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule=`self.matches('^shoal-pull-[a-z0-9]([-a-z0-9]*[a-z0-9])?$') || self.matches('^[-a-z0-9]+[.][-a-z0-9.]+[.]pull$')`,message="give the name of a Secret that begins with shoal-pull-"
	PullSecret string `json:"pullSecret,omitempty"`
	// Whether pullSecret has only the logins for preloadConfig.images. The model is then read as without it.
	// +optional
	PullSecretOnlyForImages bool `json:"pullSecretOnlyForImages,omitempty"`
	// The ID of the ACR instance that has the image. If there is no pullSecret, the mirror gets temporary tokens for
	// this instance.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	ACRInstance string `json:"acrInstance,omitempty"`
	// Whether the mirror may get temporary tokens for Amazon ECR with its own role, if there is no pullSecret.
	// +optional
	ECRRole bool `json:"ecrRole,omitempty"`
	// The size of the image in bytes. It is the capacity of the volumes.
	// +kubebuilder:validation:Minimum=0
	Bytes int64 `json:"bytes"`
	// How Pods mount the model.
	Volume v1alpha1.VolumeKind `json:"volume"`
	// The name under which the PVCs show the model as a cache of Hugging Face. Default: they show the files themselves.
	// +optional
	HuggingFaceName v1alpha1.HuggingFaceName `json:"huggingFaceName,omitempty"`
	// The name under which the PVCs show the model as a cache of ModelScope.
	// +optional
	ModelScopeName v1alpha1.ModelScopeName `json:"modelScopeName,omitempty"`
	// The commit of the model hub from which the image was packed. A cache shows the files under it.
	// +optional
	// +kubebuilder:validation:Pattern=`^[0-9a-f]{40}([0-9a-f]{24})?$`
	Commit string `json:"commit,omitempty"`
	// The branch or tag that the source names. A cache shows the files under it, too.
	// +optional
	Revision v1alpha1.Revision `json:"revision,omitempty"`
	// The name of the PVC in each namespace. It is the name of the ModelDistribution.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')`,message="give the name of the PVC: lower-case letters, digits, '-' and '.'"
	ClaimName string `json:"claimName"`
	// The namespaces that get a PVC: the namespace of the ModelDistribution, and targets.clusters.namespaces.
	// +listType=set
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=65
	Namespaces []v1alpha1.NamespaceName `json:"namespaces"`
	// The nodes that preload the model. Default: none.
	// +optional
	PreloadConfig *v1alpha1.PreloadConfig `json:"preloadConfig,omitempty"`
	// For which containers the model is a compile cache. Default: it is none.
	// +optional
	CompileCache *v1alpha1.CompileCache `json:"compileCache,omitempty"`
	// If true, nothing new is started for this model. What exists stays, and Pods can use it.
	// +optional
	Paused bool `json:"paused,omitempty"`
}

// ModelReplicaStatus is the state of a model in a cluster. It is empty until the cluster has seen the
// ModelReplica.
type ModelReplicaStatus struct {
	// The generation of the spec that this status describes. It is 0 until the cluster has seen the object.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// The nodes that should preload the model.
	// +optional
	Nodes v1alpha1.NodesStatus `json:"nodes,omitzero"`
	// Nodes that have the complete model in memory, of all nodes that should preload it, for example 11/12.
	// +optional
	InMemory string `json:"inMemory,omitempty"`
	// Whether a node is downloading the model. Meanwhile, copies to registries that no cluster needs have to wait.
	// +optional
	Downloading bool `json:"downloading,omitempty"`
	// Whether the cluster has found no Pod that names one of the PVCs and has not ended. It looks only for checkpoints.
	// +optional
	ClaimUnused bool `json:"claimUnused,omitempty"`
	// What has become of the draft that spec.reference names. It is empty until the cluster has looked for a node.
	// +optional
	Draft DraftState `json:"draft,omitempty"`
	// Why no node gets the draft at the moment.
	// +optional
	DraftProblem string `json:"draftProblem,omitempty"`
	// The Pods that use each of spec.earlierImages. An image is missing until they are counted.
	// +optional
	EarlierImages map[string]v1alpha1.ImageUsers `json:"earlierImages,omitempty"`
	// VolumesReady, ImageReadable, Preloaded, Ready, Healthy, Signed and Stalled.
	// +optional
	// +listType=map
	// +listMapKey=type
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// DraftState is one of Unwanted (no node is chosen for a Pod), Fetching, Delivered (a node has had all of it), and Wrong
// (a file does not have its checksum).
type DraftState string

// The states of a draft.
const (
	DraftUnwanted  DraftState = "Unwanted"
	DraftFetching  DraftState = "Fetching"
	DraftDelivered DraftState = "Delivered"
	DraftWrong     DraftState = "Wrong"
)
