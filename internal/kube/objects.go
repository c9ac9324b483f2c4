package kube

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// This file reads and deletes single objects, for the parts of `shoal controller` that look after
// Shoal's own Pods. They use no cache, so RBAC can list the objects by name.

// Get returns an object, or nil if it does not exist.
func Get[T any, P interface {
	*T
	client.Object
}](ctx context.Context, from client.Reader, namespace, name string) (P, error) {
	object := P(new(T))
	if err := from.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, object); err != nil {
		return nil, client.IgnoreNotFound(err)
	}
	return object, nil
}

// Delete deletes an object, but not a successor with the same name.
func Delete(ctx context.Context, writer client.Writer, o client.Object, options ...client.DeleteOption) error {
	err := writer.Delete(ctx, o, append(options, client.Preconditions{UID: new(o.GetUID())})...)
	if apierrors.IsConflict(err) {
		return nil
	}
	return client.IgnoreNotFound(err)
}

// NodeIsReady reports whether a node exists and is ready.
func NodeIsReady(node *corev1.Node) bool {
	return node != nil && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}
