package hub

import (
	"context"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shoal-project/shoal/controller/registries"
)

// This file words the errors of ModelDistributions in namespaces that hub.secretNamespaces leaves out.

// isDeniedIn reports whether err is RBAC's refusal of a request in a namespace. Quotas and policies answer with the same
// status, and need another remedy.
func isDeniedIn(namespace string, err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), fmt.Sprintf("in the namespace %q", namespace))
}

// deniedError says what the hub may not do in a namespace, and how to allow it.
func deniedError(namespace, action string) error {
	return fmt.Errorf("the hub may not %s in namespace %s: add %[2]s to the Helm value hub.secretNamespaces, or bind "+
		"the ClusterRole shoal-hub-namespaces to the hub's ServiceAccount with a RoleBinding there", action, namespace)
}

// withSecretAdvice returns a reader whose refusals name the remedy for the hub. Those of read are for a person's account.
func withSecretAdvice(read registries.SecretReader) registries.SecretReader {
	return func(ctx context.Context, namespace, name string) (map[string][]byte, error) {
		data, err := read(ctx, namespace, name)
		if isDeniedIn(namespace, err) {
			return nil, &registries.SecretError{Err: deniedError(namespace, "read the Secret "+name)}
		}
		return data, err
	}
}

// withJobAdvice does the same for the error of a packing in a Job.
func withJobAdvice(namespace string, err error) error {
	if isDeniedIn(namespace, err) {
		return deniedError(namespace, "run a packing Job")
	}
	return err
}
