package wire

import "strings"

// MaxMounts limits Progress.Mounts.
const MaxMounts = 512

// Mount is an image that a Pod has mounted, or waits for.
type Mount struct {
	// Image is an EarlierName. A node does not know whether the model has another image by now.
	Image string `json:"image"`
	// Pod is NAMESPACE/NAME.
	Pod string `json:"pod"`
}

// EarlierName returns the name that an image has in the desired set once its model has another one,
// such as team.qwen@0123456789ab. No Kubernetes object can have this name.
func EarlierName(model, reference string) string {
	const digits = 12
	hash := reference[strings.LastIndexByte(reference, ':')+1:]
	return model + "@" + hash[:min(len(hash), digits)]
}
