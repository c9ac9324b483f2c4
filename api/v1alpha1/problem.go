package v1alpha1

// ProblemStatus is what programs have to know about the messages of a model that is not Ready.
type ProblemStatus struct {
	// RegistryFull if the built-in registry has no room for the model, or NotSigned if the nodes of
	// a cluster refuse it. The conditions have the general reason Failed for both.
	// +optional
	Reason string `json:"reason,omitempty"`
	// The rights that the remedies in the messages need, beyond those of a namespace's admin:
	// Helm, Doctor, Nodes, ShoalPods, ClusterObjects, ModelDistributions or Registry.
	// +optional
	// +listType=atomic
	Needs []string `json:"needs,omitempty"`
}
