package v1alpha1

// DraftStatus says whether Pods get a model while it is still being packed. A draft lists the files of one
// commit with the source's checksums, and nodes fetch them through the hub.
type DraftStatus struct {
	// The commit of the draft. The packing reads the same one.
	// +optional
	// +kubebuilder:validation:Pattern=`^[0-9a-f]{40}([0-9a-f]{24})?$`
	Revision string `json:"revision,omitempty"`
	// The version of the packing rules that have chosen its files.
	// +optional
	PackingRules int32 `json:"packingRules,omitempty"`
	// The digest of the draft, while nodes may fetch it.
	// +optional
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	Digest string `json:"digest,omitempty"`
	// The size of its files in bytes.
	// +optional
	Bytes int64 `json:"bytes,omitempty"`
	// Why Pods wait for the packing instead.
	// +optional
	NotUsed string `json:"notUsed,omitempty"`
	// Whether the hub makes no further draft for this packing, because a file was wrong or most are packed.
	// +optional
	GivenUp bool `json:"givenUp,omitempty"`
}
