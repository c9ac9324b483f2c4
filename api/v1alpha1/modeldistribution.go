package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// The fields that determine the image are immutable once status.digest is set. There is one rule for the names,
// one for the patterns, one for the weights, and one for each kind of source, which also prevents another kind. The
// rules are at the root, because only there can they read the status. They are long because the API server limits
// the cost of rules, and comparing whole optional structures would exceed the limit.
//
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || self.spec.modelName == oldSelf.spec.modelName && self.spec.modelVersion == oldSelf.spec.modelVersion`,message="the model is packaged under this modelName and modelVersion, and they cannot change: create another ModelDistribution"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.include) == has(oldSelf.spec.modelSource.include) && (!has(self.spec.modelSource.include) || self.spec.modelSource.include == oldSelf.spec.modelSource.include) && has(self.spec.modelSource.exclude) == has(oldSelf.spec.modelSource.exclude) && (!has(self.spec.modelSource.exclude) || self.spec.modelSource.exclude == oldSelf.spec.modelSource.exclude)`,message="the model is packaged, and what it was read from cannot change: create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || (has(self.spec.modelSource.weights) && self.spec.modelSource.weights == 'One') == (has(oldSelf.spec.modelSource.weights) && oldSelf.spec.modelSource.weights == 'One') && (has(self.spec.modelSource.quantization) ? self.spec.modelSource.quantization : '') == (has(oldSelf.spec.modelSource.quantization) ? oldSelf.spec.modelSource.quantization : '')`,message="the model is packaged, and what it was read from cannot change, including weights and quantization: create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.oss) == has(oldSelf.spec.modelSource.oss) && (!has(self.spec.modelSource.oss) || self.spec.modelSource.oss.bucket == oldSelf.spec.modelSource.oss.bucket && has(self.spec.modelSource.oss.path) == has(oldSelf.spec.modelSource.oss.path) && (!has(self.spec.modelSource.oss.path) || self.spec.modelSource.oss.path == oldSelf.spec.modelSource.oss.path))`,message="the model is packaged, and what it was read from cannot change (secret and endpoint may): create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.modelScope) == has(oldSelf.spec.modelSource.modelScope) && (!has(self.spec.modelSource.modelScope) || self.spec.modelSource.modelScope.model == oldSelf.spec.modelSource.modelScope.model && has(self.spec.modelSource.modelScope.revision) == has(oldSelf.spec.modelSource.modelScope.revision) && (!has(self.spec.modelSource.modelScope.revision) || self.spec.modelSource.modelScope.revision == oldSelf.spec.modelSource.modelScope.revision || has(oldSelf.status.revision) && self.spec.modelSource.modelScope.revision == oldSelf.status.revision))`,message="the model is packaged, and what it was read from cannot change (secret and endpoint may): create another ModelDistribution with another modelVersion, or set revision to status.revision"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.huggingFace) == has(oldSelf.spec.modelSource.huggingFace) && (!has(self.spec.modelSource.huggingFace) || self.spec.modelSource.huggingFace.model == oldSelf.spec.modelSource.huggingFace.model && has(self.spec.modelSource.huggingFace.revision) == has(oldSelf.spec.modelSource.huggingFace.revision) && (!has(self.spec.modelSource.huggingFace.revision) || self.spec.modelSource.huggingFace.revision == oldSelf.spec.modelSource.huggingFace.revision || has(oldSelf.status.revision) && self.spec.modelSource.huggingFace.revision == oldSelf.status.revision))`,message="the model is packaged, and what it was read from cannot change (secret and endpoint may): create another ModelDistribution with another modelVersion, or set revision to status.revision"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.s3) == has(oldSelf.spec.modelSource.s3) && (!has(self.spec.modelSource.s3) || self.spec.modelSource.s3.bucket == oldSelf.spec.modelSource.s3.bucket && (has(self.spec.modelSource.s3.path) ? self.spec.modelSource.s3.path : has(self.spec.modelSource.s3.prefix) ? self.spec.modelSource.s3.prefix : '') == (has(oldSelf.spec.modelSource.s3.path) ? oldSelf.spec.modelSource.s3.path : has(oldSelf.spec.modelSource.s3.prefix) ? oldSelf.spec.modelSource.s3.prefix : '') && has(self.spec.modelSource.s3.endpoint) == has(oldSelf.spec.modelSource.s3.endpoint) && (!has(self.spec.modelSource.s3.endpoint) || self.spec.modelSource.s3.endpoint == oldSelf.spec.modelSource.s3.endpoint))`,message="the model is packaged, and what it was read from cannot change (secret may): create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || (has(self.spec.modelSource.image) ? self.spec.modelSource.image.reference : has(self.spec.modelSource.registry) ? self.spec.modelSource.registry.reference : '') == (has(oldSelf.spec.modelSource.image) ? oldSelf.spec.modelSource.image.reference : has(oldSelf.spec.modelSource.registry) ? oldSelf.spec.modelSource.registry.reference : '') || has(self.spec.modelSource.image) && has(oldSelf.spec.modelSource.image) && has(oldSelf.status.revision) && self.spec.modelSource.image.reference.split('@', 2)[0] == oldSelf.spec.modelSource.image.reference && self.spec.modelSource.image.reference.split('@', 2)[1] == oldSelf.status.revision`,message="the model is packaged, and what it was read from cannot change (secret may): create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.pvc) == has(oldSelf.spec.modelSource.pvc) && (!has(self.spec.modelSource.pvc) || self.spec.modelSource.pvc.claimName == oldSelf.spec.modelSource.pvc.claimName && has(self.spec.modelSource.pvc.path) == has(oldSelf.spec.modelSource.pvc.path) && (!has(self.spec.modelSource.pvc.path) || self.spec.modelSource.pvc.path == oldSelf.spec.modelSource.pvc.path))`,message="the model is packaged, and what it was read from cannot change: create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.gcs) == has(oldSelf.spec.modelSource.gcs) && (!has(self.spec.modelSource.gcs) || self.spec.modelSource.gcs.bucket == oldSelf.spec.modelSource.gcs.bucket && has(self.spec.modelSource.gcs.path) == has(oldSelf.spec.modelSource.gcs.path) && (!has(self.spec.modelSource.gcs.path) || self.spec.modelSource.gcs.path == oldSelf.spec.modelSource.gcs.path) && has(self.spec.modelSource.gcs.endpoint) == has(oldSelf.spec.modelSource.gcs.endpoint) && (!has(self.spec.modelSource.gcs.endpoint) || self.spec.modelSource.gcs.endpoint == oldSelf.spec.modelSource.gcs.endpoint))`,message="the model is packaged, and what it was read from cannot change (secret may): create another ModelDistribution with another modelVersion"
// +kubebuilder:validation:XValidation:rule=`!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.azureBlob) == has(oldSelf.spec.modelSource.azureBlob) && (!has(self.spec.modelSource.azureBlob) || self.spec.modelSource.azureBlob.account == oldSelf.spec.modelSource.azureBlob.account && self.spec.modelSource.azureBlob.container == oldSelf.spec.modelSource.azureBlob.container && has(self.spec.modelSource.azureBlob.path) == has(oldSelf.spec.modelSource.azureBlob.path) && (!has(self.spec.modelSource.azureBlob.path) || self.spec.modelSource.azureBlob.path == oldSelf.spec.modelSource.azureBlob.path) && has(self.spec.modelSource.azureBlob.endpoint) == has(oldSelf.spec.modelSource.azureBlob.endpoint) && (!has(self.spec.modelSource.azureBlob.endpoint) || self.spec.modelSource.azureBlob.endpoint == oldSelf.spec.modelSource.azureBlob.endpoint))`,message="the model is packaged, and what it was read from cannot change (secret may): create another ModelDistribution with another modelVersion"

// ModelDistribution is one version of a model: where its files are, and which registries and clusters get it.
//
// The name of the object is also the name of the PVC.
//
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:shortName=mdist
// +kubebuilder:metadata:labels="app.kubernetes.io/part-of=shoal"
// +kubebuilder:printcolumn:name="Model",type=string,JSONPath=`.spec.modelName`
// +kubebuilder:printcolumn:name="Version",type=string,JSONPath=`.spec.modelVersion`
// +kubebuilder:printcolumn:name="Phase",type=string,JSONPath=`.status.phase`
// +kubebuilder:printcolumn:name="Packed",type=string,JSONPath=`.status.summary.packed`
// +kubebuilder:printcolumn:name="Registries",type=string,JSONPath=`.status.summary.registries`
// +kubebuilder:printcolumn:name="Clusters",type=string,JSONPath=`.status.summary.clusters`
// +kubebuilder:printcolumn:name="Preloaded",type=string,JSONPath=`.status.summary.preloaded`
// +kubebuilder:printcolumn:name="In Memory",type=string,JSONPath=`.status.summary.inMemory`
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.metadata.creationTimestamp`
// +kubebuilder:validation:XValidation:rule=`self.metadata.name.size() <= 63`,message="metadata.name becomes the name of the PVC and a label: use at most 63 characters"
type ModelDistribution struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// The desired state.
	Spec ModelDistributionSpec `json:"spec"`
	// The current state. The controller writes it.
	// Its default keeps Helm and Flux from taking a new object for ready.
	// +optional
	// +kubebuilder:default={observedGeneration: 0}
	Status ModelDistributionStatus `json:"status,omitzero"`
}

// ModelDistributionList is a list of ModelDistributions.
//
// +kubebuilder:object:root=true
type ModelDistributionList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []ModelDistribution `json:"items"`
}

// ModelDistributionSpec is what a user wants. When the model is packaged (status.digest is set), the fields that
// determine the image become immutable: modelName, modelVersion, and modelSource except for its secrets, regions and
// endpoints, and insecure of an image. The endpoints of s3, gcs and azureBlob are immutable, too. A branch or
// tag can still be pinned to status.revision.
//
// Two registries count as the same if their hosts and whole repository names are equal.
//
// +kubebuilder:validation:XValidation:rule=`!has(self.targets.registries) || self.targets.registries.all(r, self.targets.registries.exists_one(o, (has(o.host) ? o.host : has(o.registry) ? o.registry : "") == (has(r.host) ? r.host : has(r.registry) ? r.registry : "") && (has(o.options.instanceName) ? o.options.instanceName : "") == (has(r.options.instanceName) ? r.options.instanceName : "") && (o.options.type == 'Generic' || (has(o.options.region) ? o.options.region : "") == (has(r.options.region) ? r.options.region : "")) && (has(o.repository) ? o.repository : has(o.__namespace__) ? o.__namespace__ + '/' + self.modelName : self.modelName) == (has(r.repository) ? r.repository : has(r.__namespace__) ? r.__namespace__ + '/' + self.modelName : self.modelName)))`,message="two registries are the same place: remove one of them"
// +kubebuilder:validation:XValidation:rule=`!has(self.compileCache) || !has(self.targets.clusters) || !has(self.targets.clusters.namespaces)`,message="a compile cache is code, and stays in its namespace: remove targets.clusters.namespaces"
type ModelDistributionSpec struct {
	// The name of the model. It is the last part of the repository in every registry.
	ModelName ModelName `json:"modelName"`
	// The version of the model. It is the tag of the image. Quote it in YAML: "1.0" is a text, 1.0 is a number.
	ModelVersion ModelVersion `json:"modelVersion"`
	// Where the model's files come from.
	ModelSource ModelSource `json:"modelSource"`
	// The registries and clusters that get the model.
	Targets Targets `json:"targets"`
	// Shoal: If true, Shoal starts nothing new for this model. What exists stays, and Pods can use it.
	// +optional
	Paused bool `json:"paused,omitempty"`
	// Shoal: The model is packed only if its files have at most this many bytes. Otherwise, Shoal only lists them, and
	// shows their size in status.neededBytes. With 0, that is no failure: the model waits for a limit. Default: no limit.
	// +optional
	// +kubebuilder:validation:Minimum=0
	MaxBytes *int64 `json:"maxBytes,omitempty"`
	// Shoal: If true, the tag modelVersion is moved to this model even if a registry has other content under it.
	// The source is then packed as it is now, whatever this version has been before.
	// Default: such a tag stays, and the status names it.
	// +optional
	ReplaceTag bool `json:"replaceTag,omitempty"`
	// Shoal: Whether the images are deleted together with this object. Volumes and the copies on nodes are always
	// deleted. With Retain, an image in the built-in registry stays until another model needs its room, and a last copy
	// until a person deletes it.
	// +optional
	// +kubebuilder:default=Retain
	DeletionPolicy DeletionPolicy `json:"deletionPolicy,omitempty"`
	// Shoal: Makes the model a compile cache for Pods that name modelName in their annotation shoal.dev/cache. The command
	// shoal cache save writes it.
	// +optional
	CompileCache *CompileCache `json:"compileCache,omitempty"`
}

// ModelName is one component of the name of an OCI repository.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=64
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*$')`,message="modelName becomes part of an image's name: use lower-case letters and digits, joined by '.', '_' or '-', for example qwen3-8b"
type ModelName string

// ModelVersion is an OCI tag. It is short enough for the tag of the ModelPack manifest, which is 10 bytes longer
// (model.ModelPackSuffix) and may have 128 bytes.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=118
// +kubebuilder:validation:XValidation:rule=`self.matches('^[A-Za-z0-9_][A-Za-z0-9._-]*$')`,message="modelVersion becomes an image's tag: use letters, digits, '_', '.' and '-', and begin with none of '.' and '-', for example v1"
// +kubebuilder:validation:XValidation:rule=`!self.endsWith('-modelpack') && !self.matches('^sha256-[0-9a-f]{64}$')`,message="tags that end in -modelpack, or are sha256- and a digest, are written beside each image: use another modelVersion"
type ModelVersion string

// DeletionPolicy says whether the images in the registries are deleted together with the object.
//
// +kubebuilder:validation:Enum=Retain;Delete
type DeletionPolicy string

const (
	// DeletionRetain keeps the images.
	DeletionRetain DeletionPolicy = "Retain"
	// DeletionDelete deletes the tags of this object from all registries.
	DeletionDelete DeletionPolicy = "Delete"
)

// SecretName is the name of a Secret in the namespace of the object that names it.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=253
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')`,message="give the name of a Secret in this object's namespace: lower-case letters, digits, '-' and '.'"
type SecretName string
