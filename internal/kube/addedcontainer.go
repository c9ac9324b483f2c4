package kube

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// This file has what is common to the containers that admission adds to the Pods of users. Packages
// modeluse and cacheuse call it. A Pod that meets a Pod Security Standard still does with them.

// SecurityOf returns the security context for a helper of c: it has the user of c, and none of its rights.
func SecurityOf(c *corev1.Container) *corev1.SecurityContext {
	security := cmp.Or(c.SecurityContext.DeepCopy(), &corev1.SecurityContext{})
	security.Privileged, security.AllowPrivilegeEscalation, security.ReadOnlyRootFilesystem = nil, new(false), new(true)
	security.Capabilities = &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}}
	return security
}

// AddPullSecrets adds the Secrets for Shoal's image that a Pod does not name yet.
func AddPullSecrets(spec *corev1.PodSpec, names []string) {
	for _, name := range names {
		if secret := (corev1.LocalObjectReference{Name: name}); !slices.Contains(spec.ImagePullSecrets, secret) {
			spec.ImagePullSecrets = append(spec.ImagePullSecrets, secret)
		}
	}
}
