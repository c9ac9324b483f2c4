package v1alpha1

// ModelSource is where a model's files come from, and which of the files belong to the model.
//
// +kubebuilder:validation:XValidation:rule=`[has(self.oss), has(self.modelScope), has(self.huggingFace), has(self.s3), has(self.gcs), has(self.azureBlob), has(self.image) || has(self.registry), has(self.pvc)].filter(given, given).size() == 1`,message="give exactly one source: oss, modelScope, huggingFace, s3, gcs, azureBlob, image or pvc"
// +kubebuilder:validation:XValidation:rule=`!has(self.image) && !has(self.registry) || !has(self.include) && !has(self.exclude)`,message="an image is copied as it is: remove include and exclude, or take the files from another source"
// +kubebuilder:validation:XValidation:rule=`!has(self.image) && !has(self.registry) || !has(self.weights) && !has(self.quantization)`,message="an image is copied as it is: remove weights and quantization, or take the files from another source"
// +kubebuilder:validation:XValidation:rule=`!has(self.image) || !has(self.registry) || self.image.reference == self.registry.reference`,message="registry is an earlier name of image: remove it"
type ModelSource struct {
	// A folder in a bucket of Alibaba Cloud OSS.
	// +optional
	OSS *OSSSource `json:"oss,omitempty"`
	// Shoal: A model on ModelScope.
	// +optional
	ModelScope *ModelScopeSource `json:"modelScope,omitempty"`
	// Shoal: A model on Hugging Face.
	// +optional
	HuggingFace *HuggingFaceSource `json:"huggingFace,omitempty"`
	// Shoal: A folder in a bucket of Amazon S3 or of a compatible store.
	// +optional
	S3 *S3Source `json:"s3,omitempty"`
	// Shoal: A folder in a bucket of Google Cloud Storage.
	// +optional
	GCS *GCSSource `json:"gcs,omitempty"`
	// Shoal: A folder in a container of Azure Blob Storage.
	// +optional
	AzureBlob *AzureBlobSource `json:"azureBlob,omitempty"`
	// Shoal: An image or artifact in a registry.
	// +optional
	Image *ImageSource `json:"image,omitempty"`
	// Shoal: An earlier name of image.
	//
	// Deprecated: use image.
	// +optional
	Registry *ImageSource `json:"registry,omitempty"`
	// Shoal: A folder in a volume.
	// +optional
	PVC *PVCSource `json:"pvc,omitempty"`

	// Shoal: Only files that match one of these patterns belong to the model. Default: all files. A pattern without
	// '/' is compared with the file's name, in any folder. A pattern with '/' is compared with the path below the
	// source's folder. '*' matches any characters except '/', '**' matches any characters, and '?' matches one
	// character except '/'. A pattern that matches a folder, with or without a trailing '/', stands for all files in it.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=32
	Include []Glob `json:"include,omitempty"`
	// Shoal: Files that match one of these patterns do not belong to the model, even if include matches them. A
	// pattern that matches a folder, with or without a trailing '/', stands for all files in it.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=32
	Exclude []Glob `json:"exclude,omitempty"`
	// Shoal: Which copies of the weights belong to the model, among the files that the patterns choose. One leaves out
	// second copies, such as original/, or .bin beside complete safetensors. Default: All.
	// +optional
	Weights Weights `json:"weights,omitempty"`
	// Shoal: Of the GGUF files, only those with this quantization belong to the model, for example Q4_K_M.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	// +kubebuilder:validation:Pattern=`^[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?$`
	Quantization string `json:"quantization,omitempty"`
	// Shoal: Whether to pack the files even if the model looks incomplete, for example because a shard is missing or cut
	// off. It is the same as --allow-incomplete of shoal push.
	// +optional
	AllowIncomplete bool `json:"allowIncomplete,omitempty"`
}

// Weights says which copies of a model's weights are packed.
//
// +kubebuilder:validation:Enum=All;One
type Weights string

// The values of Weights.
const (
	WeightsAll Weights = "All"
	WeightsOne Weights = "One"
)

// OSSSource is a folder in an OSS bucket.
//
// +kubebuilder:validation:XValidation:rule=`!has(self.cname) || !self.cname || has(self.endpoint)`,message="cname says that the endpoint is a custom domain: give that domain as endpoint"
type OSSSource struct {
	// The region of the bucket, for example cn-hangzhou. It is part of the signature of requests.
	Region Region `json:"region"`
	// The name of the bucket.
	Bucket Bucket `json:"bucket"`
	// The endpoint of OSS, for example oss-cn-hangzhou-internal.aliyuncs.com. HTTPS is used unless it begins with
	// http://. Default: oss-REGION.aliyuncs.com.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The folder in the bucket. A '/' at the beginning or end has no meaning. Default: the whole bucket.
	// +optional
	Path Path `json:"path,omitempty"`
	// The Secret with the access key, with the keys akId and akSecret or another convention of
	// docs/sources.md. Default: the hub's role if this namespace may use it, else anonymous access.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
	// Shoal: Whether the endpoint is a custom domain of the bucket. The bucket's name is then not added to it.
	// +optional
	CNAME bool `json:"cname,omitempty"`
}

// ModelScopeSource is a model on ModelScope.
type ModelScopeSource struct {
	// The model, as owner/name.
	// +kubebuilder:validation:XValidation:rule=`self.contains('/')`,message="give the model as owner/name, for example Qwen/Qwen3-8B"
	Model ModelHubName `json:"model"`
	// A branch, tag or commit. Shoal resolves it to a commit once, and shows the commit in status.revision.
	// +optional
	// +kubebuilder:default=master
	Revision Revision `json:"revision,omitempty"`
	// The address of ModelScope. Default: https://modelscope.cn.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The Secret with the access token in the key token or MODELSCOPE_API_TOKEN. Default: anonymous access to public models.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
}

// HuggingFaceSource is a model on Hugging Face.
type HuggingFaceSource struct {
	// The model, as owner/name.
	Model ModelHubName `json:"model"`
	// A branch, tag or commit. Shoal resolves it to a commit once, and shows the commit in status.revision.
	// +optional
	// +kubebuilder:default=main
	Revision Revision `json:"revision,omitempty"`
	// The address of Hugging Face or of a mirror of it. Default: https://huggingface.co.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The Secret with the access token in the key token or HF_TOKEN. Default: anonymous access to public models.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
}

// S3Source is a folder in a bucket of Amazon S3 or of a compatible store.
//
// +kubebuilder:validation:XValidation:rule=`!has(self.path) || !has(self.prefix) || self.path == self.prefix`,message="prefix is an earlier name of path: remove it"
type S3Source struct {
	// The region of the bucket, for example us-east-1. It is part of the signature of requests, unless the store
	// names another region.
	Region Region `json:"region"`
	// The name of the bucket.
	Bucket Bucket `json:"bucket"`
	// The endpoint of the store. HTTPS is used unless it begins with http://. Default: the endpoint of Amazon S3 for
	// the region.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The folder in the bucket. A '/' at the beginning or end has no meaning. Default: the whole bucket.
	// +optional
	Path Path `json:"path,omitempty"`
	// An earlier name of path.
	//
	// Deprecated: use path.
	// +optional
	Prefix Path `json:"prefix,omitempty"`
	// The Secret with the access key, with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and
	// AWS_SESSION_TOKEN for temporary credentials. Default: the hub's role if this namespace may use it, else anonymous
	// access.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
	// Whether the bucket's name is always sent in the path. Default: an endpoint whose host begins with the bucket's
	// name and a dot is taken for the address of the bucket itself.
	// +optional
	PathStyle bool `json:"pathStyle,omitempty"`
}

// GCSSource is a folder in a bucket of Google Cloud Storage.
type GCSSource struct {
	// The name of the bucket.
	// +kubebuilder:validation:MaxLength=222
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9][a-z0-9._-]+[a-z0-9]$')`,message="give the bucket's name alone (at least 3 lower-case letters, digits, '-', '_' and '.'), without gs:// or folder"
	Bucket string `json:"bucket"`
	// The folder in the bucket. A '/' at the beginning or end has no meaning. Default: the whole bucket.
	// +optional
	Path Path `json:"path,omitempty"`
	// The endpoint of the store. HTTPS is used unless it begins with http://. Default: storage.googleapis.com.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The Secret with the JSON key of a service account, in key.json or in its only key. Default: the hub's role if
	// this namespace may use it, else anonymous access.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
}

// AzureBlobSource is a folder in a container of Azure Blob Storage.
type AzureBlobSource struct {
	// The name of the storage account.
	// +kubebuilder:validation:MaxLength=24
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]{3,}$')`,message="give the storage account's name alone (3 to 24 lower-case letters and digits), without .blob.core.windows.net"
	Account string `json:"account"`
	// The name of the container.
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9][a-z0-9-]+[a-z0-9]$')`,message="give the container's name alone (3 to 63 lower-case letters, digits and '-'), without az:// or folder"
	Container string `json:"container"`
	// The folder in the container. A '/' at the beginning or end has no meaning. Default: the whole container.
	// +optional
	Path Path `json:"path,omitempty"`
	// The account's endpoint for blobs. HTTPS is used unless it begins with http://. Default:
	// ACCOUNT.blob.core.windows.net.
	// +optional
	Endpoint Endpoint `json:"endpoint,omitempty"`
	// The Secret with one of the keys AZURE_STORAGE_SAS_TOKEN, AZURE_STORAGE_KEY and AZURE_STORAGE_CONNECTION_STRING.
	// Default: the hub's role if this namespace may use it, else anonymous access.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
}

// ImageSource is a model that is already in a registry, pushed by Shoal or by another tool. If Pods can mount the
// image, it is copied unchanged. If not, as with the artifacts of some tools, its files are packed.
type ImageSource struct {
	// The image, as host/repository:tag or host/repository@digest. Shoal resolves a tag to a digest once, and shows the
	// digest in status.revision.
	// +kubebuilder:validation:MaxLength=512
	// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?(@sha256:[0-9a-f]{64})?$') && self.matches('(/[^/]*:|@)')`,message="give the image with its registry and a tag or digest, without https://, for example registry.example.com/models/qwen3-8b:v1"
	Reference string `json:"reference"`
	// The Secret (kubernetes.io/dockerconfigjson) for pulling the image. Default: for ECR, the hub's role if this
	// namespace may use it, else anonymous access. Its keys tls.crt and tls.key may have a client certificate.
	// +optional
	Secret SecretName `json:"secret,omitempty"`
	// Whether to accept any certificate of the registry, and to use plain HTTP if it has no TLS.
	// +optional
	Insecure bool `json:"insecure,omitempty"`
}

// PVCSource is a folder in a volume of the object's namespace. The hub must pack in Jobs (hub.packer=job),
// because only a Pod can mount the volume.
type PVCSource struct {
	// The name of the PersistentVolumeClaim.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')`,message="give the name of a PersistentVolumeClaim in this object's namespace: lower-case letters, digits, '-' and '.'"
	ClaimName string `json:"claimName"`
	// The folder in the volume. A '/' at the beginning or end has no meaning. Default: the whole volume.
	// +optional
	Path Path `json:"path,omitempty"`
}

// Region is the name of a region, as the cloud provider writes it.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=63
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')`,message="give a region as its cloud writes it, for example cn-hangzhou"
type Region string

// Bucket is the name of a bucket.
//
// +kubebuilder:validation:MaxLength=63
// +kubebuilder:validation:XValidation:rule=`self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$')`,message="give the bucket's name alone (3 to 63 lower-case letters, digits, '-' and '.'), without oss:// or s3://, endpoint or folder"
type Bucket string

// Endpoint is a host, optionally with a port, a scheme and a path. It must not contain credentials.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=255
// +kubebuilder:validation:XValidation:rule=`self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')`,message="give the endpoint as a host or an http(s) URL, without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com"
type Endpoint string

// Path is a folder inside a bucket or a volume.
//
// +kubebuilder:validation:MaxLength=512
// +kubebuilder:validation:XValidation:rule=`!self.contains('://') && !self.matches('(^|/)[.]{1,2}(/|$)') && !self.matches('[[:cntrl:]]')`,message="give the folder's path inside the bucket or volume, without scheme, '.' and '..', for example /qwen3-8b/v1"
type Path string

// Glob is a pattern for file names or, if it contains '/', for paths. Characters with a special meaning in other
// tools are rejected, because they would be taken literally here.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=256
// +kubebuilder:validation:XValidation:rule=`!self.startsWith('/') && !self.matches('(^|/)[.]{1,2}(/|$)') && !self.matches(r'[][{}\\[:cntrl:]]')`,message="give a pattern of a file's name or of its path from the source's folder on, without a leading '/', '.', '..', brackets, braces and backslashes, for example *.safetensors"
type Glob string

// ModelHubName is the name of a model on a model hub: owner/name, or only a name for some old models of Hugging
// Face.
//
// +kubebuilder:validation:MaxLength=192
// +kubebuilder:validation:XValidation:rule=`self.matches('^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$')`,message="give the model as owner/name, for example Qwen/Qwen3-8B, without the site's address; put a suffix such as :Q4_K_M into modelSource.quantization, one such as @v1 into revision, and a folder or file into modelSource.include"
type ModelHubName string

// Revision is a branch, tag or commit.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=128
// +kubebuilder:validation:XValidation:rule=`self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$') && !self.contains('..')`,message="give a branch, tag or commit of the model, for example main"
type Revision string
