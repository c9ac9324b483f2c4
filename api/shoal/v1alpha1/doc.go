// Package v1alpha1 is the API between Shoal's controllers: ModelReplica, of the group shoal.dev. For each
// ModelDistribution (package api/v1alpha1), the hub writes a ModelReplica into every chosen cluster. The member
// in that cluster writes the status. Users only read it. A RetainedImage stands for an image that has outlasted its
// ModelDistribution.
//
// `make generate` creates the deep copies and charts/shoal/files/crds.
//
// +kubebuilder:object:generate=true
// +groupName=shoal.dev
package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// GroupVersion returns the group and version of this package.
func GroupVersion() schema.GroupVersion {
	return schema.GroupVersion{Group: "shoal.dev", Version: "v1alpha1"}
}

// AddToScheme makes the types of this package known to s. It never fails: the error is for
// runtime.NewSchemeBuilder.
func AddToScheme(s *runtime.Scheme) error {
	s.AddKnownTypes(GroupVersion(), &ModelReplica{}, &ModelReplicaList{}, &ModelDelivery{}, &ModelDeliveryList{})
	s.AddKnownTypes(GroupVersion(), &RetainedImage{}, &RetainedImageList{})
	metav1.AddToGroupVersion(s, GroupVersion())
	return nil
}
