package clusters

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/karmada"
)

const deliveryKind = "ModelDelivery"

// karmadaLink is the link to a cluster of Karmada.
type karmadaLink struct {
	*karmadaEngine
	cluster string
}

// reportOf returns the last report about a ModelDelivery. It is empty if there is none.
func (k *karmadaEngine) reportOf(delivery string) report {
	if b, ok := k.reports.get(karmada.BindingName(deliveryKind, delivery)); ok {
		return b.report
	}
	return report{}
}

func (l karmadaLink) labels() map[string]string {
	return map[string]string{HubLabel: l.id, clusterLabel: l.cluster}
}

func (l karmadaLink) replica(_ context.Context, name string) (*shoalv1alpha1.ModelReplica, error) {
	if d, ok := l.deliveries.get(deliveryName(name, l.cluster)); ok {
		if r := d.view(l.reportOf(d.Name)); r != nil {
			return r, nil
		}
	}
	return nil, apierrors.NewNotFound(shoalv1alpha1.GroupVersion().WithResource("modelreplicas").GroupResource(), name)
}

func (l karmadaLink) replicaNames(context.Context) (names []string, _ error) {
	for _, d := range l.deliveries.list() {
		if name, cluster := splitDeliveryName(d.Name); cluster == l.cluster && !d.isFinished(l.reportOf(d.Name)) {
			names = append(names, name)
		}
	}
	return names, nil
}

func (l karmadaLink) applyReplica(ctx context.Context, r *shoalv1alpha1.ModelReplica) error {
	if err := l.ensurePolicy(ctx); err != nil {
		return err
	}
	return l.request(ctx, r.Name, func(d *delivery) (*shoalv1alpha1.ModelDeliverySpec, error) {
		if d != nil && d.asksFor(requested(l.id, r), l.reportOf(d.Name)) {
			return nil, nil //nolint:nilnil // nothing to ask for
		}
		if d != nil && d.wanted.Spec.PullSecret != "" && r.Spec.PullSecret == "" {
			if err := l.removeLogin(ctx, d.Name); err != nil {
				return nil, err
			}
		}
		spec, err := newRequest(l.id, r)
		return &spec, err
	})
}

func (l karmadaLink) removeReplica(ctx context.Context, name string) error {
	err := l.request(ctx, name, func(d *delivery) (*shoalv1alpha1.ModelDeliverySpec, error) {
		if d == nil {
			return nil, nil //nolint:nilnil // nothing to ask for
		}
		r := l.reportOf(d.Name)
		if cameBack := d.isAnswered(r) && r.replica != nil && r.replica.DeletionTimestamp.IsZero(); d.spec.RemovedAt != nil && !cameBack {
			return nil, nil //nolint:nilnil // as above
		}
		d.spec.Revision, d.spec.RemovedAt = rand.Text(), new(metav1.Now())
		return &d.spec, l.removeLogin(ctx, d.Name)
	})
	if ReasonOf(err) == Foreign {
		return nil
	}
	return err
}

func (l karmadaLink) announceSuccessor(ctx context.Context, deleted *shoalv1alpha1.ModelReplica) error {
	return l.request(ctx, deleted.Name, func(d *delivery) (*shoalv1alpha1.ModelDeliverySpec, error) {
		if d == nil || deleted.UID == "" || d.spec.SuccessorOf == deleted.UID {
			return nil, nil //nolint:nilnil // nothing to ask for
		}
		d.spec.Revision, d.spec.SuccessorOf = rand.Text(), deleted.UID
		return &d.spec, nil
	})
}

// request replaces the spec of a ModelDelivery with the result of next, unless that is nil. next gets nil if there is no
// ModelDelivery yet, and is called again if the hub has changed it meanwhile.
func (l karmadaLink) request(ctx context.Context, replica string, next func(*delivery) (*shoalv1alpha1.ModelDeliverySpec, error)) error {
	name := deliveryName(replica, l.cluster)
	raced := func(err error) bool {
		return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err)
	}
	isNew := !l.deliveries.has(name)
	err := retry.OnError(retry.DefaultBackoff, raced, func() error {
		if isNew { // most requests are, and need no read. If the cache is behind, Karmada refuses the second one
			isNew = false
			if spec, err := next(nil); spec != nil && err == nil {
				return l.create(ctx, name, spec)
			}
		}
		var stored shoalv1alpha1.ModelDelivery
		var existing *delivery
		switch err := l.client.Get(ctx, client.ObjectKey{Name: name}, &stored); {
		case apierrors.IsNotFound(err):
		case err != nil:
			return err
		case stored.Labels[HubLabel] == "":
			return newError(l.cluster, Foreign, "ModelDelivery %s in Karmada was not made by a hub: delete it", name)
		case stored.Labels[HubLabel] != l.id:
			owner := stored.Labels[HubLabel]
			return newError(l.cluster, Foreign, "ModelDelivery %s in Karmada belongs to the hub %q: %s",
				name, owner, l.takeover.advice(owner))
		default:
			if existing, err = readDelivery(&stored); err != nil {
				return err
			}
		}
		spec, err := next(existing)
		if spec == nil || err != nil {
			return err
		}
		if existing == nil {
			return l.create(ctx, name, spec)
		}
		stored.Spec = *spec
		return l.client.Update(ctx, &stored)
	})
	return l.requestError("write ModelDelivery "+name, err)
}

func (l karmadaLink) create(ctx context.Context, name string, spec *shoalv1alpha1.ModelDeliverySpec) error {
	return l.client.Create(ctx, &shoalv1alpha1.ModelDelivery{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: l.labels()}, Spec: *spec})
}

func (l karmadaLink) writeLogin(ctx context.Context, r *shoalv1alpha1.ModelReplica, login Login) error {
	d, ok := l.deliveries.get(deliveryName(r.Name, l.cluster))
	namespace := l.reportOf(deliveryName(r.Name, l.cluster)).LoginNamespace
	if !ok || namespace == "" {
		return newError(l.cluster, Connecting, "it has not said yet where it expects the pull Secret")
	}
	secret := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Secret", "type": string(corev1.SecretTypeDockerConfigJson),
		"data": map[string]any{corev1.DockerConfigJsonKey: base64.StdEncoding.EncodeToString(login.Config)},
	}}
	secret.SetNamespace(namespace)
	secret.SetName(deliverySecretName(d.Name))
	secret.SetLabels(l.labels())
	secret.SetAnnotations(map[string]string{revisionAnnotation: rand.Text(), loginAnnotation: login.Version})
	secret.SetOwnerReferences([]metav1.OwnerReference{{
		APIVersion: shoalv1alpha1.GroupVersion().String(), Kind: deliveryKind, Name: d.Name, UID: d.UID,
	}})
	err := l.client.Apply(ctx, client.ApplyConfigurationFromUnstructured(secret), fieldOwner, client.ForceOwnership)
	return l.requestError("write a Secret into its namespace "+namespace, err)
}

// removeLogin deletes the Secret of a ModelDelivery in Karmada. The pull Secret in the cluster stays.
func (l karmadaLink) removeLogin(ctx context.Context, delivery string) error {
	r := l.reportOf(delivery)
	if r.LoginRevision == "" { // a Secret that is still on its way goes with its owner
		return nil
	}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: r.LoginNamespace, Name: deliverySecretName(delivery)}}
	return client.IgnoreNotFound(l.client.Delete(ctx, secret))
}

// requestError returns the error for a request to Karmada, nil if err is nil. The parameter what describes the request.
func (l karmadaLink) requestError(what string, err error) error {
	switch {
	case err == nil || ReasonOf(err) != "":
		return err
	case apierrors.IsForbidden(err), apierrors.IsNotFound(err):
		e := newError(l.cluster, Denied, "Karmada does not let the hub %s: %v: %s", what, err, prepareKarmada)
		e.cause = err
		return e
	}
	return fmt.Errorf("cluster %s: Karmada: %s: %w", l.cluster, what, err)
}
