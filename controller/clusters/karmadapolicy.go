package clusters

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/karmada"
)

// This file keeps the hub's objects in Karmada in order. It deletes nothing in a cluster except ModelDeliveries and
// their Secrets.

const (
	// maintenanceInterval is how often the hub compares its objects in Karmada with the clusters. That rarely needs requests.
	maintenanceInterval = 10 * time.Second
	// policyPriority wins over a policy that sends all Secrets to all clusters, unless that has a high priority, too.
	policyPriority = 1_000_000
)

func (k *karmadaEngine) policyResource() dynamic.ResourceInterface {
	return k.dynamic.Resource(k.policyAPI.WithResource("clusterpropagationpolicies"))
}

// ensurePolicy creates the policy that sends the hub's objects for the cluster there, unless it exists.
func (l karmadaLink) ensurePolicy(ctx context.Context) error {
	name := "shoal-" + digest.FromString(l.id).Encoded()[:8] + "-" + l.cluster // several hubs can share Karmada
	if l.policies.has(name) {
		return nil
	}
	ours := &metav1.LabelSelector{MatchLabels: l.labels()}
	policy, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&karmada.Policy{
		TypeMeta:   metav1.TypeMeta{APIVersion: l.policyAPI.String(), Kind: "ClusterPropagationPolicy"},
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: l.labels()},
		Spec: karmada.PolicySpec{
			Selectors: []karmada.Selector{
				{APIVersion: shoalv1alpha1.GroupVersion().String(), Kind: deliveryKind, Labels: ours},
				{APIVersion: "v1", Kind: "Secret", Labels: ours},
			},
			Placement: karmada.Placement{
				Affinity: karmada.Affinity{Names: []string{l.cluster}},
				// The ModelDistribution has chosen the cluster, and a taint must not keep a removal from it either.
				Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			},
			Priority: policyPriority,
		},
	})
	if err == nil {
		_, err = l.policyResource().Create(ctx, &unstructured.Unstructured{Object: policy}, metav1.CreateOptions{})
	}
	return l.requestError("create ClusterPropagationPolicy "+name, client.IgnoreAlreadyExists(err))
}

// maintain creates policies and deletes what is not needed any more, until ctx ends.
func (k *karmadaEngine) maintain(ctx context.Context, membersChanged <-chan struct{}) {
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	for failing := false; ; {
		err := k.maintainOnce(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			k.log.WarnContext(ctx, "cannot update the hub's objects in Karmada, trying again", slog.Any("error", err))
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-membersChanged:
		}
	}
}

func (k *karmadaEngine) maintainOnce(ctx context.Context) (failed error) {
	if problem, _ := k.state(); problem != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// A policy comes long before its first object: Karmada gives an object to the first policy that it sees.
	for _, m := range k.members.list() {
		failed = errors.Join(failed, karmadaLink{k, m.Name}.ensurePolicy(ctx))
	}
	hasLeft, err := k.departedClusters(ctx)
	failed = errors.Join(failed, err)
	for _, d := range k.deliveries.list() {
		_, cluster := splitDeliveryName(d.Name)
		isObsolete := hasLeft[cluster] || k.confirmsRemoval(cluster, d)
		if !isObsolete || ctx.Err() != nil {
			continue
		}
		stored := &shoalv1alpha1.ModelDelivery{ObjectMeta: metav1.ObjectMeta{Name: d.Name}}
		err := k.client.Delete(ctx, stored, client.Preconditions{UID: &d.UID, ResourceVersion: &d.ResourceVersion})
		if !apierrors.IsConflict(err) { // otherwise it has a new request
			failed = errors.Join(failed, client.IgnoreNotFound(err))
		}
	}
	for _, p := range k.policies.list() {
		if hasLeft[p.Labels[clusterLabel]] && p.DeletionTimestamp.IsZero() {
			failed = errors.Join(failed, client.IgnoreNotFound(k.policyResource().Delete(ctx, p.Name, metav1.DeleteOptions{})))
		}
	}
	return failed
}

// confirmsRemoval reports whether a cluster says that it has no ModelReplica for d. The last report
// of a silent cluster may be outdated.
func (k *karmadaEngine) confirmsRemoval(cluster string, d *delivery) bool {
	m, isListed := k.members.get(cluster)
	answers := isListed && m.Err == nil
	return answers && d.isFinished(k.reportOf(d.Name))
}

// departedClusters returns the clusters that the hub's objects name, and that have left Karmada.
// A list that lacks a cluster does not prove that, so it asks for each of these by name.
func (k *karmadaEngine) departedClusters(ctx context.Context) (map[string]bool, error) {
	hasLeft := map[string]bool{}
	for _, d := range k.deliveries.list() {
		_, cluster := splitDeliveryName(d.Name)
		hasLeft[cluster] = false
	}
	for _, p := range k.policies.list() {
		hasLeft[p.Labels[clusterLabel]] = false
	}
	var failed error
	for cluster := range hasLeft {
		if k.members.has(cluster) {
			continue
		}
		_, err := k.lookup.Resource(karmada.Clusters()).Get(ctx, cluster, metav1.GetOptions{})
		hasLeft[cluster] = saysNoSuchObject(err, cluster)
		if !hasLeft[cluster] {
			failed = errors.Join(failed, karmadaLink{k, cluster}.requestError("read its Cluster", err))
		}
	}
	return hasLeft, failed
}

// saysNoSuchObject reports whether an API server has answered that an object does not exist. The
// 404 of a missing route or of a proxy does not name the object.
func saysNoSuchObject(err error, name string) bool {
	answer, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(err) || apierrors.IsUnexpectedServerError(err) {
		return false
	}
	return answer.ErrStatus.Details != nil && answer.ErrStatus.Details.Name == name
}
