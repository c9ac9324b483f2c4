package member

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// missingNamespaces returns the namespaces that r names and the cluster lacks. All but that of the ModelDistribution accept
// models of other namespaces, because they are made for one. It is a pure function.
func missingNamespaces(r *shoalv1alpha1.ModelReplica, existing map[string]*metav1.PartialObjectMetadata) (missing []*corev1.Namespace) {
	if !r.DeletionTimestamp.IsZero() || r.Spec.Paused {
		return nil
	}
	own, _, _ := strings.Cut(r.Name, ".")
	for _, n := range r.Spec.Namespaces {
		name := string(n)
		if existing[name] != nil || strings.HasPrefix(name, "kube-") { // Kubernetes reserves this prefix
			continue
		}
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if name != own {
			namespace.Labels = map[string]string{ModelsLabel: "true"}
		}
		missing = append(missing, namespace)
	}
	return missing
}

// createNamespaces creates the missing namespaces of r, and adds them to existing. They have no owner, because they will
// hold the user's workloads: Shoal never deletes one. problems are what a person has to correct.
func (m *reconciler) createNamespaces(ctx context.Context, r *shoalv1alpha1.ModelReplica, existing map[string]*metav1.PartialObjectMetadata) (problems []string, err error) {
	if !m.cfg.CreateNamespaces {
		return nil, nil
	}
	for _, namespace := range missingNamespaces(r, existing) {
		switch err := m.client.Create(ctx, namespace); {
		case err == nil:
			m.cfg.Log.InfoContext(ctx, "namespace created", "namespace", namespace.Name, "model", r.Name)
			existing[namespace.Name] = &metav1.PartialObjectMetadata{ObjectMeta: namespace.ObjectMeta}
		case apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err): // by a quota or a policy
			problems = append(problems, fmt.Sprintf("the cluster refuses the namespace %s: %v", namespace.Name, err))
		case client.IgnoreAlreadyExists(err) != nil:
			return nil, fmt.Errorf("create the namespace %s: %w", namespace.Name, err)
		}
	}
	return problems, nil
}
