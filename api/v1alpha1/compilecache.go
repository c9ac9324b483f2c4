package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// CompileCache says for which containers a model is a compile cache, and where they get its folders.
type CompileCache struct {
	// When it was saved. Of the versions that fit, a Pod gets the newest.
	SavedAt metav1.Time `json:"savedAt"`
	// The engine's image, as the Pod has named it.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=512
	Image string `json:"image"`
	// The digest of that image, as the kubelet has reported it.
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	ImageDigest string `json:"imageDigest"`
	// The labels of the node that name its architecture and its type of GPU.
	// +optional
	// +kubebuilder:validation:MaxProperties=16
	Hardware map[string]string `json:"hardware,omitempty"`
	// The claims, images and arguments that name the container's models, sorted. A digest follows if it is known.
	// +optional
	// +kubebuilder:validation:MaxItems=64
	// +kubebuilder:validation:items:MaxLength=512
	Models []string `json:"models,omitempty"`
	// The saved folders.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=32
	Folders []CacheFolder `json:"folders"`
	// The variables with which programs find these folders.
	// +optional
	// +kubebuilder:validation:MaxProperties=32
	Variables map[string]string `json:"variables,omitempty"`
	// The ID of the image's user, unless the Pod had a runAsUser.
	// +optional
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=2147483647
	ImageUser *int64 `json:"imageUser,omitempty"`
	// The size of the unpacked cache. Unpacking never writes more.
	// +kubebuilder:validation:Minimum=1
	// +kubebuilder:validation:Maximum=34359738368
	Bytes int64 `json:"bytes"`
}

// CacheFolder is a folder of a compile cache.
type CacheFolder struct {
	// Its absolute path in the container.
	// +kubebuilder:validation:MaxLength=512
	Path string `json:"path"`
	// A folder above it that other users cannot enter, such as /root. For them, the cache takes its place.
	// +optional
	// +kubebuilder:validation:MaxLength=512
	ClosedParent string `json:"closedParent,omitempty"`
	// The ID of the user who can enter closedParent.
	// +optional
	Owner int64 `json:"owner,omitempty"`
}
