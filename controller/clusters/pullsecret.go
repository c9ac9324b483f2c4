package clusters

import (
	"context"
	"encoding/base64"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// LoginPrefix is the name prefix of pull Secrets. The hub's account may only write Secrets with such names and of the
// type kubernetes.io/dockerconfigjson, and cannot read any (policy shoal-secrets in Shoal's chart).
const LoginPrefix = "shoal-pull-"

// Login is what a cluster needs to pull an image.
type Login struct {
	// Config is a docker configuration.
	Config []byte
	// Version changes with Config, and must not help to guess it. It may be empty.
	Version string
}

// loginAnnotation of a ModelReplica is the Version of the Login in its pull Secret. The hub cannot read that Secret, so
// it would otherwise write all of them again after a restart.
const loginAnnotation = "shoal.dev/login"

// loginOwnerAnnotation is the UID that the ModelReplica had at that time. After a restore it has
// another one, and its pull Secret is missing or has no owner. Earlier releases wrote none.
const loginOwnerAnnotation = "shoal.dev/login-owner"

// LoginVersion returns the Version of the Login that WriteLogin has last written for r, or "".
func LoginVersion(r *shoalv1alpha1.ModelReplica) string {
	owner := r.Annotations[loginOwnerAnnotation]
	if isRestored := owner != "" && owner != string(r.UID); isRestored {
		return ""
	}
	return r.Annotations[loginAnnotation]
}

func (w *writer) writeLogin(ctx context.Context, replica *shoalv1alpha1.ModelReplica, login Login) error {
	owner := metav1.OwnerReference{APIVersion: shoalv1alpha1.GroupVersion().String(), Kind: "ModelReplica", Name: replica.Name, UID: replica.UID}
	if err := w.applySecret(ctx, replica.Spec.PullSecret, login.Config, nil, owner); err != nil || LoginVersion(replica) == login.Version {
		return err
	}
	return w.annotate(ctx, replica, map[string]*string{
		loginAnnotation: &login.Version, loginOwnerAnnotation: new(string(replica.UID)),
	})
}

// applySecret writes a pull Secret. announcement may be nil. What the hub has written earlier is replaced.
func (w *writer) applySecret(ctx context.Context, name string, config, announcement []byte, owners ...metav1.OwnerReference) error {
	data := map[string]any{corev1.DockerConfigJsonKey: base64.StdEncoding.EncodeToString(config)}
	if announcement != nil {
		data[AnnouncementKey] = base64.StdEncoding.EncodeToString(announcement)
	}
	o := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Secret", "type": string(corev1.SecretTypeDockerConfigJson), "data": data,
	}}
	o.SetName(name)
	o.SetLabels(map[string]string{HubLabel: w.id})
	o.SetOwnerReferences(owners)
	return w.inPullNamespace("write", o.GetName(), func(namespace string) error {
		o.SetNamespace(namespace)
		return w.client.Apply(ctx, client.ApplyConfigurationFromUnstructured(o), fieldOwner, client.ForceOwnership)
	})
}

func (w *writer) deleteSecret(ctx context.Context, name string) error {
	return w.inPullNamespace("delete", name, func(namespace string) error {
		return client.IgnoreNotFound(w.client.Delete(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}))
	})
}

// pullNamespaceSuffix makes the name of the namespace for pull Secrets before Kubernetes 1.30. No admission policy can
// keep the hub from the other Secrets of Shoal's namespace there, so the chart gives it no rights in that namespace.
const pullNamespaceSuffix = "-pull"

// inPullNamespace sends a request about a pull Secret to the namespace in which the hub may write. It remembers nothing,
// because that namespace changes when the cluster is upgraded.
func (w *writer) inPullNamespace(verb, name string, request func(namespace string) error) error {
	namespace := w.namespace
	err := request(namespace)
	if apierrors.IsForbidden(err) {
		other := namespace + pullNamespaceSuffix
		if otherErr := request(other); !apierrors.IsForbidden(otherErr) {
			namespace, err = other, otherErr
		}
	}
	if err != nil {
		return w.requestError(verb+" Secret "+namespace+"/"+name, err)
	}
	return nil
}
