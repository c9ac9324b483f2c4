package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// Targets are the registries and clusters that get the model.
type Targets struct {
	// The registries. The model is packed into one of them, if possible one in the region of the hub, and copied to
	// the others. Default (Shoal): the built-in registry of the hub. If you name registries later, they get the same
	// image.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	Registries []RegistryTarget `json:"registries,omitempty"`
	// The clusters. Default: none, the model is kept in the registries only.
	// +optional
	Clusters *ClusterTargets `json:"clusters,omitempty"`
}

// RegistryTarget is a repository in a registry. The reference of the image is
//
//	ACR:     instanceName-registry[-vpc].region.cr.aliyuncs.com/namespace/modelName:modelVersion
//	Generic: host/[namespace/]modelName:modelVersion
//
// If repository is set, it replaces namespace/modelName.
//
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'ACR' || has(self.options.instanceName) && has(self.options.region)`,message="an ACR registry is found by its instance: give options.instanceName and options.region"
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'ACR' || has(self.secret) || has(self.options.instanceId)`,message="without a secret, ACR is asked for a temporary token of the instance: give options.instanceId or secret"
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'ACR' || has(self.__namespace__) || has(self.repository)`,message="ACR keeps repositories in namespaces: give namespace"
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'ACR' || !has(self.host) && !has(self.registry) && !(has(self.insecure) && self.insecure)`,message="an ACR registry's address follows from options.instanceName and options.region: remove host and insecure, or set options.type to Generic"
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'Generic' || has(self.host) || has(self.registry)`,message="a Generic registry is found by its host: give host, for example registry.example.com:5000"
// +kubebuilder:validation:XValidation:rule=`self.options.type != 'Generic' || !has(self.options.instanceId) && !has(self.options.instanceName) && !(has(self.options.vpc) && self.options.vpc)`,message="options.instanceId, options.instanceName and options.vpc are for ACR: remove them, or set options.type to ACR"
// +kubebuilder:validation:XValidation:rule=`!has(self.__namespace__) || !has(self.repository)`,message="repository is the whole name, with its namespace: give namespace or repository"
// +kubebuilder:validation:XValidation:rule=`!has(self.host) || !has(self.registry) || self.host == self.registry`,message="registry is an earlier name of host: remove it"
type RegistryTarget struct {
	// The namespace (in Harbor: the project) of the repository namespace/modelName.
	// +optional
	Namespace RepositoryName `json:"namespace,omitempty"`
	// The Secret (kubernetes.io/dockerconfigjson) for pushing the image. Default: for ACR and ECR, a temporary token
	// for the hub's role if this namespace may use it, else anonymous access. Its keys tls.crt and tls.key may have a
	// client certificate.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
	// Shoal: The Secret (kubernetes.io/dockerconfigjson) for pulling the image in clusters. Only its entry for this
	// registry is copied to them. The Secret for pushing is never copied. Default: the region's mirror uses its own
	// credentials for the registry, or temporary tokens for ACR and ECR, or none.
	// +optional
	PullSecret SecretName `json:"pullSecret,omitempty"`
	// Shoal: The host of a Generic registry, with its port if that is not 443.
	// +optional
	// +kubebuilder:validation:MaxLength=255
	// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?$')`,message="give the registry's host and, if it is not 443, port, without https:// and namespace, for example registry.example.com:5000"
	Host string `json:"host,omitempty"`
	// Shoal: An earlier name of host.
	//
	// Deprecated: use host.
	// +optional
	// +kubebuilder:validation:MaxLength=255
	// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?$')`,message="give the registry's host and, if it is not 443, port, without https:// and namespace, for example registry.example.com:5000"
	Registry string `json:"registry,omitempty"`
	// Shoal: The whole name of the repository, instead of namespace/modelName.
	// +optional
	Repository RepositoryName `json:"repository,omitempty"`
	// Shoal: Whether to accept any certificate of the registry, and to use plain HTTP if it has no TLS.
	// +optional
	Insecure bool `json:"insecure,omitempty"`
	// The kind and the place of the registry.
	Options RegistryOptions `json:"options"`
}

// RepositoryName is the name of an OCI repository, or the beginning of one.
//
// +kubebuilder:validation:MaxLength=180
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)*$')`,message="namespace and repository are part of an image's name: use lower-case letters and digits, joined by '.', '_', '-' or '/', for example team/models"
type RepositoryName string

// RegistryOptions are the kind and the place of a registry.
type RegistryOptions struct {
	// ACR or Generic. Generic (Shoal) is any registry that implements the OCI distribution API.
	Type RegistryType `json:"type"`
	// The ID of the ACR instance, for example cri-xxxxx. It is needed for temporary tokens.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	// +kubebuilder:validation:XValidation:rule=`self.matches('^cri-[A-Za-z0-9]+$')`,message="give the instance's id as ACR shows it: cri- and letters or digits"
	InstanceID string `json:"instanceId,omitempty"`
	// The name of the ACR instance. The host of the registry begins with it.
	// +optional
	// +kubebuilder:validation:MaxLength=50
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')`,message="give the instance's name as ACR shows it (lower-case letters, digits and '-'), without -registry and the domain"
	InstanceName string `json:"instanceName,omitempty"`
	// The region of the registry. Clusters pull from the registry in their own region if there is one.
	// +optional
	Region Region `json:"region,omitempty"`
	// Shoal: Whether the controller and the clusters use the VPC endpoint of the ACR instance.
	// +optional
	VPC bool `json:"vpc,omitempty"`
}

// RegistryType is a kind of registry.
//
// +kubebuilder:validation:Enum=ACR;Generic
type RegistryType string

const (
	// RegistryACR is an instance of ACR Enterprise Edition.
	RegistryACR RegistryType = "ACR"
	// RegistryGeneric is any registry that implements the OCI distribution API.
	RegistryGeneric RegistryType = "Generic"
)

// ClusterTargets are the clusters that get the model, and how Pods use it there.
//
// +kubebuilder:validation:XValidation:rule=`[has(self.allClusters) && self.allClusters, has(self.names), has(self.selector)].filter(given, given).size() == 1`,message="say which clusters, in one way: allClusters: true, names, or selector"
// +kubebuilder:validation:XValidation:rule=`!has(self.huggingFaceName) || !has(self.volume) || self.volume == 'CSI'`,message="huggingFaceName needs the volume CSI: for other volumes, see docs/volumes.md"
// +kubebuilder:validation:XValidation:rule=`!has(self.modelScopeName) || !has(self.volume) || self.volume == 'CSI'`,message="modelScopeName needs the volume CSI: remove one of them"
type ClusterTargets struct {
	// All clusters that the hub knows, including clusters that are added later.
	// +optional
	AllClusters bool `json:"allClusters,omitempty"`
	// Shoal: The names of the clusters.
	// +optional
	// +listType=set
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=256
	Names []ClusterName `json:"names,omitempty"`
	// Shoal: All clusters with matching labels, including clusters that are added or labeled later.
	// +optional
	// +kubebuilder:validation:XValidation:rule=`has(self.matchLabels) || has(self.matchExpressions)`,message="an empty selector would be every cluster: give matchLabels or matchExpressions, or use allClusters: true"
	// +kubebuilder:validation:XValidation:rule=`!has(self.matchExpressions) || self.matchExpressions.all(e, e.operator in ['In', 'NotIn'] ? has(e.values) && e.values.size() > 0 : e.operator in ['Exists', 'DoesNotExist'] && !has(e.values))`,message="a matchExpression is In or NotIn with values, or Exists or DoesNotExist without"
	Selector *metav1.LabelSelector `json:"selector,omitempty"`
	// Shoal: Additional namespaces that get a PVC. The namespace of this object always gets one.
	// +optional
	// +listType=set
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=64
	Namespaces []NamespaceName `json:"namespaces,omitempty"`
	// Shoal: How Pods mount the model. Default: CSI.
	// +optional
	Volume VolumeKind `json:"volume,omitempty"`
	// Shoal: Lets the PVC show the model as a cache of Hugging Face, under a name such as Qwen/Qwen3-8B. Default: the
	// PVC shows the files themselves.
	// +optional
	HuggingFaceName HuggingFaceName `json:"huggingFaceName,omitempty"`
	// Shoal: Lets the PVC show the model as a cache of ModelScope, under a name such as Qwen/Qwen3-8B. With
	// huggingFaceName, it is a cache of both.
	// +optional
	ModelScopeName ModelScopeName `json:"modelScopeName,omitempty"`
	// The nodes that preload the model. Default: none. The first Pod on a node then waits until the node has fetched
	// the model.
	// +optional
	PreloadConfig *PreloadConfig `json:"preloadConfig,omitempty"`
}

// ClusterName is the name by which the hub knows a cluster.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=253
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')`,message="give a cluster's name as the hub shows it: lower-case letters, digits, '-' and '.'"
type ClusterName string

// NamespaceName is the name of a namespace.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=63
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')`,message="give a namespace's name: lower-case letters, digits and '-'"
type NamespaceName string

// HuggingFaceName is the name of a model, as huggingface_hub accepts it.
//
// +kubebuilder:validation:MaxLength=193
// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$') && !self.endsWith('/') && !self.contains('--') && !self.contains('..')`,message="give the name of a model as OWNER/NAME, such as Qwen/Qwen3-8B"
type HuggingFaceName string

// ModelScopeName is the name of a model in the cache of ModelScope's client.
//
// +kubebuilder:validation:MaxLength=193
// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$') && !self.endsWith('/') && !self.contains('--') && !self.contains('..')`,message="give the name of a model as OWNER/NAME, such as Qwen/Qwen3-8B"
type ModelScopeName string

// VolumeKind is how Pods mount a model.
//
// +kubebuilder:validation:Enum=CSI;ImageVolume;Fluid
type VolumeKind string

const (
	// VolumeCSI is a PVC of Shoal's CSI driver. All Pods of a node share one copy on its disk.
	VolumeCSI VolumeKind = "CSI"
	// VolumeImage creates no PVC. Pods mount the image as an image volume, which requires Kubernetes 1.35 or the
	// feature gate ImageVolume.
	VolumeImage VolumeKind = "ImageVolume"
	// VolumeFluid is a PVC of a Fluid Dataset, which shows the same copy as VolumeCSI.
	VolumeFluid VolumeKind = "Fluid"
)

// PreloadConfig selects the nodes of a cluster that preload the model: they fetch it before a Pod asks for it.
// If it is empty, all nodes that run Shoal do.
//
// +kubebuilder:validation:XValidation:rule=`!has(self.nodeCount) || !has(self.nodes) || self.nodeCount == self.nodes`,message="nodes is an earlier name of nodeCount: remove it"
// +kubebuilder:validation:XValidation:rule=`!has(self.imagePullSecret) || has(self.images)`,message="imagePullSecret is the login for images: give images, or remove it"
type PreloadConfig struct {
	// The labels of the nodes. Default: all nodes that run Shoal.
	// +optional
	// +kubebuilder:validation:MaxProperties=16
	NodeSelector map[string]LabelValue `json:"nodeSelector,omitempty"`
	// Shoal: Where a node must have the model to count as preloaded: Disk, or Memory for both disk and memory.
	// Default: the disk is enough, and the model is also kept in memory if there is room. With Disk, it is not kept
	// in memory.
	// +optional
	Tier Tier `json:"tier,omitempty"`
	// Shoal: How many of the matching nodes of each cluster preload the model. Default: all.
	// +optional
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	NodeCount *int32 `json:"nodeCount,omitempty"`
	// Shoal: An earlier name of nodeCount.
	//
	// Deprecated: use nodeCount.
	// +optional
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=100000
	Nodes *int32 `json:"nodes,omitempty"`
	// Shoal: Models with a higher priority are fetched first, and are the last to be evicted.
	// +optional
	// +kubebuilder:validation:Minimum=-1000
	// +kubebuilder:validation:Maximum=1000
	Priority int32 `json:"priority,omitempty"`
	// Shoal: Container images that these nodes fetch with the model, such as vllm/vllm-openai:v0.11.0.
	// +optional
	// +listType=set
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=8
	Images []ContainerImage `json:"images,omitempty"`
	// Shoal: The Secret (kubernetes.io/dockerconfigjson) with which mirrors read these images. Only its entries for them
	// are copied to the clusters. Pods still need their own login. Default: the model's login in the model's registry,
	// else the mirror's own credentials, or none.
	// +optional
	ImagePullSecret SecretName `json:"imagePullSecret,omitempty"`
}

// ContainerImage is the name of an image, as in a Pod.
//
// +kubebuilder:validation:MaxLength=400
// +kubebuilder:validation:XValidation:rule=`self.matches('^(([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?/)?[a-z0-9]+(([./]|_|__|-+)[a-z0-9]+)*(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]{64})?$')`,message="give an image as a Pod names it, without https://, for example vllm/vllm-openai:v0.11.0"
type ContainerImage string

// LabelValue is the value of a label.
//
// +kubebuilder:validation:MaxLength=63
// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$')`,message="no node can have this label value: letters and digits, with '-', '_' and '.' between them"
type LabelValue string

// Tier is where a node has a model.
//
// +kubebuilder:validation:Enum=Disk;Memory
type Tier string

const (
	// TierDisk is the disk of the node.
	TierDisk Tier = "Disk"
	// TierMemory is the disk and the memory (page cache) of the node.
	TierMemory Tier = "Memory"
)
