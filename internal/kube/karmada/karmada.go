// Package karmada has the parts of Karmada's API that Shoal reads and writes. Karmada's own Go types come in one module
// with its controllers, which Shoal must not depend on. TestKarmada checks these types against Karmada's programs.
package karmada

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Clusters is the resource of Cluster.
func Clusters() schema.GroupVersionResource {
	return schema.GroupVersionResource{Group: "cluster.karmada.io", Version: "v1alpha1", Resource: "clusters"}
}

// Cluster is a member of Karmada.
type Cluster struct {
	metav1.ObjectMeta `json:"metadata"`

	Spec struct {
		Region string `json:"region"`
	} `json:"spec"`
	Status struct {
		Conditions []metav1.Condition `json:"conditions"`
		APIs       []API              `json:"apiEnablements"`
	} `json:"status"`
}

// API is a version of an API group that a cluster serves.
type API struct {
	GroupVersion string `json:"groupVersion"`
	Resources    []struct {
		Kind string `json:"kind"`
	} `json:"resources"`
}

// Serves reports whether the cluster has a kind, as far as Karmada knows.
func (c *Cluster) Serves(kind schema.GroupVersionKind) bool {
	n := slices.IndexFunc(c.Status.APIs, func(a API) bool { return a.GroupVersion == kind.GroupVersion().String() })
	if n < 0 {
		return false
	}
	for _, r := range c.Status.APIs[n].Resources {
		if r.Kind == kind.Kind {
			return true
		}
	}
	return false
}

// Bindings is the resource of Binding.
func Bindings() schema.GroupVersionResource {
	return schema.GroupVersionResource{Group: "work.karmada.io", Version: "v1alpha2", Resource: "clusterresourcebindings"}
}

// BindingName returns the name of the Binding of an object.
func BindingName(kind, name string) string { return strings.ToLower(name + "-" + kind) }

// Binding is a ClusterResourceBinding: where Karmada has put an object, and its status there.
type Binding struct {
	metav1.ObjectMeta `json:"metadata"`

	Status struct {
		Conditions []metav1.Condition `json:"conditions"`
		Copies     []struct {
			Cluster string               `json:"clusterName"`
			Applied bool                 `json:"applied"`
			Message string               `json:"appliedMessage"`
			Status  runtime.RawExtension `json:"status"`
		} `json:"aggregatedStatus"`
	} `json:"status"`
}

// PolicyVersion returns the API of policies in a group. The default is Karmada's group. ACK One has
// policy.one.alibabacloud.com.
func PolicyVersion(group string) (schema.GroupVersion, error) {
	v := schema.GroupVersion{Group: cmp.Or(group, "policy.karmada.io"), Version: "v1alpha1"}
	if len(validation.IsDNS1123Subdomain(v.Group)) > 0 {
		return v, fmt.Errorf("%q is not an API group: give one like policy.one.alibabacloud.com, without a version", group)
	}
	return v, nil
}

// Policy is a PropagationPolicy or a ClusterPropagationPolicy.
type Policy struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec PolicySpec `json:"spec"`
}

// PolicySpec says which objects go to which clusters.
type PolicySpec struct {
	Selectors []Selector `json:"resourceSelectors"`
	Placement Placement  `json:"placement"`
	// Priority decides between policies that select the same new object.
	Priority int32 `json:"priority,omitempty"`
	// ConflictResolution is Overwrite if Karmada takes over objects that a cluster already has.
	ConflictResolution string `json:"conflictResolution,omitempty"`
	// Preserve keeps the objects in the clusters when Karmada stops managing them.
	Preserve bool `json:"preserveResourcesOnDeletion,omitempty"`
}

// Selector selects objects of one kind, by name or by labels.
type Selector struct {
	APIVersion string                `json:"apiVersion"`
	Kind       string                `json:"kind"`
	Name       string                `json:"name,omitempty"`
	Labels     *metav1.LabelSelector `json:"labelSelector,omitempty"`
}

// Placement selects clusters. Each gets the whole object, with all its replicas.
type Placement struct {
	Affinity    Affinity            `json:"clusterAffinity"`
	Tolerations []corev1.Toleration `json:"clusterTolerations,omitempty"`
}

// Affinity names clusters.
type Affinity struct {
	Names []string `json:"clusterNames"`
}
