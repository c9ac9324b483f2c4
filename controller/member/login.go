package member

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/tracker/wire"
)

// errSecretNotWritten means that the hub has not written the pull Secret yet.
var errSecretNotWritten = errors.New("the hub has not written the Secret for pulling the image yet")

// mirrorLogin returns how the region's mirrors log in to the registry of a ModelReplica: with the replica's pull Secret
// if it has one, and otherwise with a role for ACR or ECR. If it has neither, login is nil.
//
// It returns two errors. secretErr means that the Secret is missing or wrong, and belongs in the status. err means that
// the Secret could not be read: the caller must not send a desired set, because mirrors would lose their login.
func mirrorLogin(ctx context.Context, cache client.Reader, namespace string, r *shoalv1alpha1.ModelReplica) (login *wire.Login, secretErr, err error) {
	if r.Spec.PullSecret == "" || r.Spec.PullSecretOnlyForImages {
		if r.Spec.ACRInstance == "" && !r.Spec.ECRRole {
			return nil, nil, nil // anonymous, or with the mirror's own configuration
		}
		return &wire.Login{ACRInstance: r.Spec.ACRInstance, ECRRole: r.Spec.ECRRole}, nil, nil
	}
	var secret corev1.Secret
	switch err := cache.Get(ctx, types.NamespacedName{Namespace: namespace, Name: r.Spec.PullSecret}, &secret); {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("%w: %s/%s", errSecretNotWritten, namespace, r.Spec.PullSecret), nil
	case err != nil:
		return nil, nil, fmt.Errorf("read Secret %s/%s: %w", namespace, r.Spec.PullSecret, err)
	}
	name, _, _ := strings.Cut(r.Spec.Reference, "@")
	host, repository, _ := strings.Cut(name, "/")
	found, err := registries.LoginFromSecret(ctx, secret.Data, host, repository)
	if _, announces := secret.Data[clusters.AnnouncementKey]; err != nil && announces { // it was written for another registry
		return nil, fmt.Errorf("%w: %s/%s", errSecretNotWritten, namespace, r.Spec.PullSecret), nil
	}
	if err != nil {
		return nil, fmt.Errorf("the Secret %s/%s %w", namespace, r.Spec.PullSecret, err), nil
	}
	return &wire.Login{Username: found.Username, Password: found.Password}, nil, nil
}
