package hub

import (
	"context"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file words the errors of ModelDistributions in namespaces that hub.secretNamespaces leaves out, or that have
// lost their RoleBinding.

// deniedError says what the hub may not do in a namespace, and how to allow it.
func deniedError(namespace, action string) error {
	return problem.New("the hub may not %s in namespace %s", action, namespace).Advise(problem.Helm,
		"add %s to the Helm value hub.secretNamespaces, or bind the ClusterRole shoal-hub-namespaces "+
			"to the hub's ServiceAccount with a RoleBinding there. %s",
		namespace, problem.Restore("RoleBinding", "shoal-hub-namespaces"))
}

// withSecretAdvice returns a reader whose refusals name the remedy for the hub. Those of read are for a person's account.
func withSecretAdvice(read registries.SecretReader) registries.SecretReader {
	return func(ctx context.Context, namespace, name string) (map[string][]byte, error) {
		data, err := read(ctx, namespace, name)
		if problem.IsDenied(namespace, err) {
			return nil, &registries.SecretError{Err: deniedError(namespace, "read the Secret "+name)}
		}
		return data, err
	}
}

// withJobAdvice does the same for the error of a packing in a Job.
func withJobAdvice(namespace string, err error) error {
	if problem.IsDenied(namespace, err) {
		return deniedError(namespace, "run a packing Job")
	}
	return err
}
