package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// RecordAnnotation repeats the revision and the digest of a ModelDistribution, because a restored
// object has lost its status. The hub writes it.
const RecordAnnotation = "shoal.dev/record"

// UndoPrefix begins a value of RefreshAnnotation that asks for the first image of status.earlier.
const UndoPrefix = "undo-"

// IdleAnnotation allows the hub to free the image of a model that Pods have named, and no longer use.
const IdleAnnotation = "shoal.dev/idle"

// The values of IdleAnnotation.
const (
	// IdleUnused spares the model until freeing it lets another one fit into the built-in registry.
	IdleUnused = "unused"
	// IdleRoomNeeded means that another model of the namespace waits for its room.
	IdleRoomNeeded = "room-needed"
)

// PackedImage is what a source has given at one time.
type PackedImage struct {
	// The revision of the source, as in status.revision.
	Revision string `json:"revision"`
	// The digest of the image. It is empty if this revision has never been packed.
	// +optional
	// +kubebuilder:validation:Pattern=`^sha256:[0-9a-f]{64}$`
	Digest string `json:"digest,omitempty"`
	// The version of the packing rules, as in status.packingRules.
	// +optional
	PackingRules int32 `json:"packingRules,omitempty"`
}

// EarlierImage is an image that a refresh has replaced.
type EarlierImage struct {
	PackedImage `json:",inline"`
	ImageUsers  `json:",inline"`

	// When it was replaced.
	ReplacedAt metav1.Time `json:"replacedAt"`
	// Since when no Pod has used it. The time for an undo counts from then.
	// +optional
	UnusedSince *metav1.Time `json:"unusedSince,omitempty"`
	// Whether the registry no longer keeps it.
	// +optional
	Freed bool `json:"freed,omitempty"`
}

// ImageUsers are the Pods that have mounted an image or wait for it, as their nodes report.
type ImageUsers struct {
	// The number of Pods that use the image.
	// +optional
	PodCount int32 `json:"podCount,omitempty"`
	// Up to 16 of these Pods, as NAMESPACE/NAME.
	// +optional
	// +listType=atomic
	Pods []string `json:"pods,omitempty"`
}
