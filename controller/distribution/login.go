package distribution

import (
	"context"
	"fmt"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
)

// This file logs in to the built-in registry, through a tunnel of the API server.

// connect returns the way to the registry. TLS runs inside the tunnel, so the API server does not see the password.
func (r *distribution) connect(ctx context.Context, to *v1alpha1.UploadStatus) (*builtin.Client, error) {
	if err := r.checkMayConnect(ctx, to.Namespace); err != nil {
		return nil, err
	}
	config := certs.AnonymousClient(func() ([]byte, error) { return []byte(to.Authorities), nil }, certs.Registry)
	dial, err := r.routeTo(ctx, to.Namespace, config)
	if err != nil {
		return nil, err
	}
	return &builtin.Client{
		Dial: dial, TLS: config,
		Login: func(context.Context, string) (auth.Credential, error) {
			return auth.Credential{Username: builtin.UploadUser(r.is.namespace, r.is.name), Password: r.password}, nil
		},
	}, nil
}

// checkMayConnect returns an error if Kubernetes says that the user may not reach the registry's Pod.
func (r *distribution) checkMayConnect(ctx context.Context, namespace string) error {
	forward := authorizationv1.ResourceAttributes{
		Verb: "create", Namespace: namespace, Resource: "pods", Subresource: "portforward", Name: builtin.Pod,
	}
	if r.isDenied(ctx, forward) {
		return fmt.Errorf("%w: you may not forward a port to the Pod %s/%s: ask the cluster's administrator for one of your groups in the Helm value registry.uploadGroups",
			errUploadRefused, namespace, builtin.Pod)
	}
	return nil // if the review has failed, the connection shows the answer
}

// endUpload removes the annotations, unless another upload has replaced them.
func (r *distribution) endUpload(ctx context.Context, key string) error {
	pathOf := func(annotation string) string {
		return "/metadata/annotations/" + strings.ReplaceAll(annotation, "/", "~1")
	}
	patch := fmt.Appendf(nil, `[{"op":"test","path":%[1]q,"value":%[2]q},{"op":"remove","path":%[1]q}`, pathOf(builtin.UploadAnnotation), key)
	if r.roomRequests > 0 {
		patch = fmt.Appendf(patch, `,{"op":"remove","path":%q}`, pathOf(builtin.RoomAnnotation))
	}
	patch = append(patch, ']')
	_, err := r.distributions.Namespace(r.is.namespace).Patch(ctx, r.is.name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: distributeManager})
	return err
}
