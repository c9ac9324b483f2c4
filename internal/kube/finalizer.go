package kube

import (
	"context"

	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

// This file adds and removes the finalizers of Shoal's controllers. A finalizer keeps a deleted
// object in the API server until its controller has cleaned up.
//
// The hub and the members use it. `shoal uninstall` removes the finalizers by their names when the
// controllers are gone.

const (
	// HubFinalizer keeps a ModelDistribution until its ModelReplicas are deleted in all clusters.
	HubFinalizer = "shoal.dev/hub"
	// MemberFinalizer keeps a ModelReplica until no Pod uses its volumes.
	MemberFinalizer = "shoal.dev/member"
)

// AddFinalizer adds a finalizer to o, unless o has it or is being deleted.
func AddFinalizer(ctx context.Context, c client.Client, o client.Object, name string) error {
	if !o.GetDeletionTimestamp().IsZero() || controllerutil.ContainsFinalizer(o, name) {
		return nil
	}
	patch := patchSince(o)
	controllerutil.AddFinalizer(o, name)
	return c.Patch(ctx, o, patch)
}

// RemoveFinalizer removes a finalizer from o if o has it.
func RemoveFinalizer(ctx context.Context, c client.Client, o client.Object, name string) error {
	if !controllerutil.ContainsFinalizer(o, name) {
		return nil
	}
	patch := patchSince(o)
	controllerutil.RemoveFinalizer(o, name)
	return c.Patch(ctx, o, patch)
}

// patchSince returns a patch with the changes that are made to o from now on. An update would write the whole object, and
// delete fields that a newer version of Shoal has written and this version does not know.
func patchSince(o client.Object) client.Patch {
	return client.MergeFromWithOptions(o.DeepCopyObject().(client.Object), client.MergeFromWithOptimisticLock{}) //nolint:forcetypeassert // a copy has the same type
}
