package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// RetainedImage stands for an image in the built-in registry that no ModelDistribution has any more. The hub writes
// it into the image's namespace, or into Shoal's own if that namespace is gone.
//
// Deleting the object does not delete the image, and the hub creates it again. Set spec.delete instead.
//
// +kubebuilder:object:root=true
// +kubebuilder:metadata:labels="app.kubernetes.io/part-of=shoal"
// +kubebuilder:printcolumn:name="Image",type=string,JSONPath=`.spec.image.name`
// +kubebuilder:printcolumn:name="Bytes",type=integer,JSONPath=`.spec.image.bytes`
// +kubebuilder:printcolumn:name="Last copy",type=string,JSONPath=`.status.lastCopy`,priority=1
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.spec.image.since`
type RetainedImage struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// The image, and whether it should be deleted.
	Spec RetainedImageSpec `json:"spec"`
	// What the hub has found out about the image.
	// +optional
	Status RetainedImageStatus `json:"status,omitzero"`
}

// RetainedImageList is a list of RetainedImages.
//
// +kubebuilder:object:root=true
type RetainedImageList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []RetainedImage `json:"items"`
}

// RetainedImageSpec is an image, and what a person wants to happen to it.
type RetainedImageSpec struct {
	// What is known about the image. The hub writes it.
	// +kubebuilder:validation:XValidation:rule="self == oldSelf",message="only spec.delete can change"
	Image StoredImage `json:"image"`
	// If true, the hub deletes the image and the record of its version, even if it is a last copy. The command
	// shoal delete-image sets it.
	// +optional
	Delete bool `json:"delete,omitempty"`
}

// StoredImage is an image in the built-in registry, and where it has come from.
type StoredImage struct {
	// Its name in the built-in registry, as NAMESPACE/modelName:modelVersion.
	Name string `json:"name"`
	// The digest of its index.
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	Digest string `json:"digest"`
	// The size of all its blobs in bytes. Other images may share some of them.
	// +optional
	Bytes int64 `json:"bytes,omitempty"`
	// Since when it is retained.
	Since metav1.Time `json:"since"`
	// The name of the deleted ModelDistribution. It is empty if the hub has not seen the deletion.
	// +optional
	Distribution string `json:"distribution,omitempty"`
	// The clusters in which Pods still used the model at its deletion.
	// +optional
	// +listType=atomic
	Clusters []string `json:"clusters,omitempty"`
	// Its source and revision, as in the annotation shoal.dev/record. Without a record, only a person deletes the image.
	// +optional
	Record string `json:"record,omitempty"`
	// The name of the Secret with which the source was read.
	// +optional
	Secret string `json:"secret,omitempty"`
}

// RetainedImageStatus is what the hub has found out about a retained image.
type RetainedImageStatus struct {
	// Why the image could not be packed again when the hub last checked. Such an image stays until a person deletes
	// it. If this is empty, the image goes when another model needs its room.
	// +optional
	LastCopy string `json:"lastCopy,omitempty"`
	// Why the image is not deleted yet, although spec.delete is true.
	// +optional
	WaitsFor string `json:"waitsFor,omitempty"`
	// Whether the image is gone, as spec.delete has asked. The hub then deletes this object.
	// +optional
	Deleted bool `json:"deleted,omitempty"`
}
