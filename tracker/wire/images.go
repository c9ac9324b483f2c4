package wire

import "github.com/shoal-project/shoal/internal/text/problem"

// MaxImages is how many container images a node fetches ahead and reports. At most MaxPodImages of
// them are for Pods that wait.
const MaxImages, MaxPodImages = 48, 24

// MaxImageMessage is the maximum length of ImageProgress.Message.
const MaxImageMessage = 600

// ImageProgress is how far a node is with a container image.
type ImageProgress struct {
	Reference string     `json:"reference"`
	State     ImageState `json:"state"`
	// Message is the cause of ImageFailed, with the remedy.
	Message string `json:"message,omitempty"`
	// Needs are the rights for that remedy.
	Needs problem.Needs `json:"needs,omitempty"`
}

// ImageState says where a container image is on a node.
type ImageState string

// The values of ImageState.
const (
	ImageQueued   ImageState = "Queued"
	ImageFetching ImageState = "Fetching"
	ImagePresent  ImageState = "Present" // containerd has it without the peer's help
	ImagePulled   ImageState = "Pulled"  // the peer has made containerd pull it
	ImageStored   ImageState = "Stored"  // it is private, and only the peer has its layers
	ImageFailed   ImageState = "Failed"
)

// ImagesStatus counts the wanted nodes of a model by what they report about its container images.
type ImagesStatus struct {
	// References are the DesiredModel.Images that were counted.
	References []string `json:"references,omitempty"`
	// Complete nodes have all of them. Failed nodes cannot get at least one.
	Complete int32     `json:"complete,omitempty"`
	Failed   Reporters `json:"failed,omitzero"`
}
