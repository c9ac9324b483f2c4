// Package fleet implements `shoal cluster`, with which administrators add clusters to a hub's fleet and remove them.
//
// A cluster belongs to the fleet if the hub has a Secret for it (package clusters). The Secret contains a token of the
// ServiceAccount shoal-hub, which Shoal's chart creates in every cluster. Hub.Add creates a new token each time, and
// revokes the old ones when the hub has the new one. So running it again renews the credentials without an
// interruption, and a failure never revokes the token that the hub uses. The token is short-lived, and the hub renews it.
//
// Results and errors contain no tokens, keys or kubeconfigs.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube/extrameta"
)

// identityAnnotation of a Secret is the identity of the cluster: the UID of its namespace kube-system. With it, Add
// refuses a second name for the same cluster, and a second cluster with the same name.
const identityAnnotation = clusters.IdentityAnnotation

// tokenLifeAnnotation of a Secret is the Description.TokenLife that the administrator has given.
const tokenLifeAnnotation = "shoal.dev/token-life"

// engineLabel of the controller's Deployment says how the hub reaches its clusters.
const engineLabel, directEngine = "shoal.dev/engine", "direct"

// Hub is the cluster with the hub, accessed by an administrator.
type Hub struct {
	client    kubernetes.Interface
	namespace string
	id        string
	engine    string // "": not known, so the hub may renew no tokens
}

// NewHub connects to the cluster with the hub. namespace is the namespace of Shoal there.
func NewHub(ctx context.Context, config *rest.Config, namespace string) (*Hub, error) {
	// The labels of a cluster's Secret decide which models it gets, so they are only those that the user names.
	annotations := extrameta.Metadata{Annotations: extrameta.Installed(ctx, config, namespace).Annotations}
	client, id, err := connect(ctx, config, annotations)
	if err != nil {
		return nil, fmt.Errorf("the hub: %w", err)
	}
	h := &Hub{client, namespace, id, directEngine}
	switch controller, err := client.AppsV1().Deployments(namespace).Get(ctx, "shoal-controller", metav1.GetOptions{}); {
	case err == nil:
		h.engine = controller.Labels[engineLabel]
	case apierrors.IsForbidden(err):
		h.engine = "" // a token that the hub does not renew would end the delivery a day later
	case !apierrors.IsNotFound(err): // without the chart, there is no Deployment
		return nil, fmt.Errorf("the hub: %w", err)
	}
	return h, nil
}

// UsesEngine reports whether the hub has its clusters from a fleet engine. It then ignores the Secrets of Add.
func (h *Hub) UsesEngine() bool { return h.engine != "" && h.engine != directEngine }

func (h *Hub) checkDirect() error {
	if h.UsesEngine() {
		return fmt.Errorf("the hub has its clusters from %s: join and list them there (docs/karmada.md)", h.engine)
	}
	return nil
}

// connect returns a client for a cluster, and the identity of the cluster. What the client creates gets extra.
func connect(ctx context.Context, config *rest.Config, extra extrameta.Metadata) (client kubernetes.Interface, id string, err error) {
	config = rest.CopyConfig(config)
	config.Wrap(extrameta.Config{All: extra}.Wrap)
	client, err = kubernetes.NewForConfig(config)
	if err != nil {
		return nil, "", err
	}
	system, err := client.CoreV1().Namespaces().Get(ctx, metav1.NamespaceSystem, metav1.GetOptions{})
	if err != nil {
		return nil, "", err
	}
	return client, string(system.UID), nil
}

func (h *Hub) secrets() typedcorev1.SecretInterface { return h.client.CoreV1().Secrets(h.namespace) }

func (h *Hub) listSecrets(ctx context.Context) ([]corev1.Secret, error) {
	all, err := clusters.Secrets(ctx, h.secrets())
	if err != nil {
		return nil, fmt.Errorf("the hub: %w", err)
	}
	return all, nil
}

// List returns the clusters of the fleet except the hub's own, sorted by name. It connects to each from this machine,
// with the hub's credentials. Each cluster's Err is the result of that attempt.
func (h *Hub) List(ctx context.Context) ([]clusters.Cluster, error) {
	if err := h.checkDirect(); err != nil {
		return nil, err
	}
	secrets, err := h.listSecrets(ctx)
	if err != nil {
		return nil, err
	}
	return clusters.Check(ctx, secrets), nil
}

// Find returns the named cluster. ok is false if the fleet has none.
func (h *Hub) Find(ctx context.Context, name string) (c clusters.Cluster, ok bool, err error) {
	secrets, err := h.listSecrets(ctx)
	if err != nil {
		return clusters.Cluster{}, false, err
	}
	for _, c := range clusters.Read(secrets) {
		if c.Name == name {
			return c, true, nil
		}
	}
	return clusters.Cluster{}, false, nil
}

// Delivery is a model that the hub delivers to a cluster, or still has to remove from it.
type Delivery struct {
	Distribution string // the ModelDistribution, as NAMESPACE/NAME
	Replica      string // the ModelReplica in the cluster, "" if there is none yet
}

// Deliveries returns the deliveries to a cluster among the given ModelDistributions.
func Deliveries(c clusters.Cluster, all []*v1alpha1.ModelDistribution) []Delivery {
	ofCluster := func(s v1alpha1.ClusterStatus) bool { return s.Name == c.Name && s.Replica != "" }
	var found []Delivery
	for _, md := range all {
		chosen, _ := clusters.Match([]clusters.Cluster{c}, md.Spec.Targets.Clusters) // an invalid selector chooses none
		d := Delivery{Distribution: md.Namespace + "/" + md.Name}
		if n := slices.IndexFunc(md.Status.Clusters, ofCluster); n >= 0 {
			d.Replica = md.Status.Clusters[n].Replica
		}
		if d.Replica != "" || slices.ContainsFunc(chosen, func(o clusters.Cluster) bool { return o.Name == c.Name }) {
			found = append(found, d)
		}
	}
	return found
}

// Remove removes a cluster from the fleet. If cluster is not nil, it must be the same cluster, and Remove revokes the hub's
// tokens in it. It returns how many it has revoked. If the fleet has no cluster with the name, it only revokes the
// tokens.
func (h *Hub) Remove(ctx context.Context, name string, cluster *Cluster) (revoked int, err error) {
	secrets, err := h.listSecrets(ctx)
	if err != nil {
		return 0, err
	}
	for _, s := range secrets {
		if cluster != nil && s.Annotations[identityAnnotation] == cluster.id && s.Name != name {
			return 0, fmt.Errorf("the context leads to the cluster %s, not to %s: correct --context", s.Name, name)
		}
	}
	for _, c := range clusters.Read(secrets) {
		if c.Name != name {
			continue
		}
		n := slices.IndexFunc(secrets, func(s corev1.Secret) bool { return s.Namespace+"/"+s.Name == c.Secret })
		if err := h.deleteSecret(ctx, &secrets[n], cluster); err != nil {
			return 0, err
		}
		break // if several Secrets have the name, the first one counts
	}
	if cluster == nil {
		return 0, nil
	}
	return cluster.revokeTokens(ctx, h.id, "")
}

// deleteSecret deletes the Secret that describes a cluster. If cluster is not nil, it must be the same cluster.
func (h *Hub) deleteSecret(ctx context.Context, s *corev1.Secret, cluster *Cluster) error {
	if s.Labels[clusters.KubeconfigLabel] != "true" {
		return fmt.Errorf("the Secret %s/%s is Argo CD's, which may need it: remove the cluster there, with argocd cluster rm", s.Namespace, s.Name)
	}
	if id := s.Annotations[identityAnnotation]; cluster != nil && id != "" && id != cluster.id {
		return fmt.Errorf("the context leads to another cluster than %s: correct --context", s.Name)
	}
	err := h.secrets().Delete(ctx, s.Name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(s.UID))})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("the hub: %w", err)
	}
	return nil
}

// checkName returns the existing Secret of the cluster with this name and identity, nil if there is none. It returns an
// error if the name belongs to another cluster, or if the cluster is in the fleet under another name.
func (h *Hub) checkName(ctx context.Context, name, id string) (*corev1.Secret, error) {
	if id == h.id {
		return nil, errors.New("both contexts lead to the same cluster: give the context of the hub with --hub-context. A hub is part of its own fleet without being added")
	}
	secrets, err := h.listSecrets(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range secrets {
		if s.Annotations[identityAnnotation] == id && s.Name != name {
			return nil, fmt.Errorf("this cluster is already in the fleet, as %s: use that name, or remove it first with shoal cluster remove %s", s.Name, s.Name)
		}
	}
	for _, c := range clusters.Read(secrets) {
		if c.Name == name && c.Secret != h.namespace+"/"+name {
			return nil, fmt.Errorf("the Secret %s describes a cluster %s already: choose another name, or delete that Secret", c.Secret, name)
		}
	}
	old, err := h.secrets().Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil //nolint:nilnil // the name is free
	case err != nil:
		return nil, fmt.Errorf("the hub: %w", err)
	case old.Labels[clusters.KubeconfigLabel] != "true":
		return nil, fmt.Errorf("the hub has a Secret %s/%s for another purpose: choose another name for the cluster", h.namespace, name)
	case old.Annotations[identityAnnotation] != "" && old.Annotations[identityAnnotation] != id:
		return nil, fmt.Errorf("%s is the name of another cluster in the fleet: choose another name, or remove that cluster first with shoal cluster remove %s", name, name)
	}
	return old, nil
}
