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

// ApplyLogin writes the docker configuration config to a cluster, as the Secret named by replica.Spec.PullSecret. The
// Secret is deleted together with replica, which must have been read from the cluster. Errors are like those of
// ApplyReplica.
func (i *Inventory) ApplyLogin(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica, config []byte) error {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	o := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Secret", "type": string(corev1.SecretTypeDockerConfigJson),
		"data": map[string]any{corev1.DockerConfigJsonKey: base64.StdEncoding.EncodeToString(config)},
	}}
	o.SetNamespace(w.Namespace)
	o.SetName(replica.Spec.PullSecret)
	o.SetLabels(map[string]string{HubLabel: w.id})
	o.SetOwnerReferences([]metav1.OwnerReference{{
		APIVersion: shoalv1alpha1.GroupVersion().String(), Kind: "ModelReplica", Name: replica.Name, UID: replica.UID,
	}})
	if err := w.client.Apply(ctx, client.ApplyConfigurationFromUnstructured(o), fieldOwner, client.ForceOwnership); err != nil {
		return w.requestError("write Secret "+w.Namespace+"/"+o.GetName(), err)
	}
	return nil
}

// RemoveLogin deletes a Secret that ApplyLogin wrote, if it exists. Errors are like those of ApplyReplica.
func (i *Inventory) RemoveLogin(ctx context.Context, cluster, name string) error {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return w.deleteSecret(ctx, name)
}

func (w *watchedCluster) deleteSecret(ctx context.Context, name string) error {
	err := w.client.Delete(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: w.Namespace, Name: name}})
	if err != nil && !apierrors.IsNotFound(err) {
		return w.requestError("delete Secret "+w.Namespace+"/"+name, err)
	}
	return nil
}
