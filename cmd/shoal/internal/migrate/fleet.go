package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shoal-project/shoal/internal/karmada"
)

const kindSecret = "Secret"

// reference names an object in the workload's namespace.
type reference struct{ kind, name string }

// forFleet returns what the engine needs to run the workload in several clusters. These are the workload, its dependencies,
// and one policy for all of them. Secrets are named in the policy, but not returned.
//
// The policy names each object. With propagateDeps, Karmada would also take over Shoal's claims.
func (m *migration) forFleet(ctx context.Context, workload object) (documents []object, err error) {
	version, err := karmada.PolicyVersion(m.PolicyGroup)
	if err != nil {
		return nil, fmt.Errorf("--policy-group: %w", err)
	}
	policy := karmada.Policy{
		TypeMeta:   metav1.TypeMeta{APIVersion: version.String(), Kind: "PropagationPolicy"},
		ObjectMeta: metav1.ObjectMeta{Name: m.meta.Name + "-" + strings.ToLower(m.kind), Namespace: m.Object.Namespace},
		Spec: karmada.PolicySpec{
			Selectors: []karmada.Selector{{APIVersion: versionOf(m.kind).String(), Kind: m.kind, Name: m.meta.Name}},
			Placement: karmada.Placement{Affinity: karmada.Affinity{Names: m.Object.Clusters}},
			// The running workload is taken over, and not started again.
			ConflictResolution: "Overwrite",
		},
	}
	references, err := m.dependencies(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range references {
		policy.Spec.Selectors = append(policy.Spec.Selectors, karmada.Selector{APIVersion: "v1", Kind: r.kind, Name: r.name})
		o, err := m.copyOf(ctx, r)
		if err != nil {
			return nil, err
		} else if o != nil {
			documents = append(documents, o)
		}
	}
	var last object
	raw, err := json.Marshal(policy)
	err = errors.Join(err, json.Unmarshal(raw, &last))
	documents = append(documents, workload, last)
	for _, o := range documents {
		err = errors.Join(err, o.edit(func(meta object) error {
			return errors.Join(removing("ownerReferences", "finalizers")(meta), set(meta, "namespace", m.Object.Namespace))
		}, "metadata"))
	}
	m.note("apply --part=model to the hub's cluster, and --part=workload to the engine, which needs the namespace %s. "+
		"In each cluster, the engine overwrites objects with these names, and runs all replicas", m.Object.Namespace)
	return documents, err
}

// copyOf returns an object without what belongs to its cluster, or nil if the user has to copy it.
func (m *migration) copyOf(ctx context.Context, r reference) (o object, err error) {
	if r.kind != kindSecret {
		found, err := get[object](ctx, m.objects, r.kind, r.name)
		if err != nil {
			return nil, err
		} else if found != nil {
			o = *found
		}
	}
	if o == nil {
		m.note("the %s %s is not printed: create it in the engine, for example with: "+
			"karmadactl promote %s %[2]s -n %[4]s -C CLUSTER --auto-create-policy=false", r.kind, r.name, strings.ToLower(r.kind), m.Object.Namespace)
		return nil, nil
	}
	switch r.kind {
	case kindAccount:
		err = o.edit(removing("secrets"))
		m.note("the roles of the ServiceAccount %s, and its pull Secrets, do not follow to other clusters", r.name)
	case kindService:
		err = o.edit(removeAddresses, "spec")
	case kindClaim:
		err = errors.Join(o.edit(removing("volumeName"), "spec"),
			o.edit(removing("pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/"), "metadata", "annotations"))
		m.note("the claim %s needs a volume in each cluster, and its files do not follow", r.name)
	}
	return o, errors.Join(err, o.removeState())
}

// removeAddresses removes the addresses that a cluster has given to a Service.
func removeAddresses(spec object) error {
	if string(spec["clusterIP"]) == `"None"` {
		return nil
	}
	return removing("clusterIP", "clusterIPs", "healthCheckNodePort")(spec)
}

// dependencies returns the objects that the changed Pod names, and the Services that select it.
func (m *migration) dependencies(ctx context.Context) ([]reference, error) {
	all := []reference{{kindAccount, cmp.Or(m.pod.ServiceAccountName, m.pod.DeprecatedServiceAccount)}}
	for _, secret := range m.pod.ImagePullSecrets {
		all = append(all, reference{kindSecret, secret.Name})
	}
	for _, c := range m.containers() {
		all = append(all, inEnvironment(c)...)
	}
	for _, v := range m.pod.Volumes {
		if all = append(all, inVolume(v)...); v.HostPath != nil {
			m.note("the volume %s is a path of the node: the nodes of all clusters need it", v.Name)
		}
	}
	services, err := findAll[corev1.Service](ctx, m.objects, kindService, "")
	for _, s := range services {
		selector := labels.Set(s.Spec.Selector)
		delete(selector, "apps.kubernetes.io/pod-index") // a StatefulSet adds these two to its Pods
		delete(selector, "statefulset.kubernetes.io/pod-name")
		if len(selector) > 0 && selector.AsSelector().Matches(labels.Set(m.template.Labels)) {
			all = append(all, reference{kindService, s.Name})
		}
	}
	all = slices.DeleteFunc(all, func(r reference) bool {
		isInEveryCluster := r == reference{kindAccount, "default"} || r == reference{kindConfigMap, "kube-root-ca.crt"}
		return r.name == "" || isInEveryCluster || r.kind == kindClaim && m.shoals[r.name]
	})
	slices.SortFunc(all, func(a, b reference) int { return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name)) })
	return slices.Compact(all), err
}

func inEnvironment(c *corev1.Container) (all []reference) {
	for _, from := range c.EnvFrom {
		if from.ConfigMapRef != nil {
			all = append(all, reference{kindConfigMap, from.ConfigMapRef.Name})
		}
		if from.SecretRef != nil {
			all = append(all, reference{kindSecret, from.SecretRef.Name})
		}
	}
	for _, e := range c.Env {
		switch from := e.ValueFrom; {
		case from == nil:
		case from.ConfigMapKeyRef != nil:
			all = append(all, reference{kindConfigMap, from.ConfigMapKeyRef.Name})
		case from.SecretKeyRef != nil:
			all = append(all, reference{kindSecret, from.SecretKeyRef.Name})
		}
	}
	return all
}

func inVolume(v corev1.Volume) (all []reference) {
	switch {
	case v.ConfigMap != nil:
		return []reference{{kindConfigMap, v.ConfigMap.Name}}
	case v.Secret != nil:
		return []reference{{kindSecret, v.Secret.SecretName}}
	case v.PersistentVolumeClaim != nil:
		return []reference{{kindClaim, v.PersistentVolumeClaim.ClaimName}}
	case v.CSI != nil && v.CSI.NodePublishSecretRef != nil:
		return []reference{{kindSecret, v.CSI.NodePublishSecretRef.Name}}
	case v.Projected == nil:
		return nil
	}
	for _, source := range v.Projected.Sources {
		if source.ConfigMap != nil {
			all = append(all, reference{kindConfigMap, source.ConfigMap.Name})
		}
		if source.Secret != nil {
			all = append(all, reference{kindSecret, source.Secret.Name})
		}
	}
	return all
}
