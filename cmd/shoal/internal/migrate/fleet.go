package migrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shoal-project/shoal/internal/kube/karmada"
)

const kindSecret = "Secret"

// forFleet returns what the engine needs to run the workload in several clusters. These are the workload, its dependencies,
// and their policies. Secrets are named in a policy, but not returned.
//
// The policies name each object. With propagateDeps, Karmada would also take over Shoal's claims.
func (m *migration) forFleet(ctx context.Context) (documents []*object) {
	version, err := karmada.PolicyVersion(m.PolicyGroup)
	if err != nil {
		m.fail(fmt.Errorf("--policy-group: %w", err))
	}
	// Claims and Secrets may be the only copy of what they hold. Their policy never deletes them in a cluster.
	selectors := map[bool][]karmada.Selector{false: {{APIVersion: m.raw.GetAPIVersion(), Kind: m.kind, Name: m.meta.Name}}}
	for _, r := range append(m.dependencies(ctx), m.autoscalers(ctx)...) {
		selector := karmada.Selector{APIVersion: "v1", Kind: r.kind, Name: r.name}
		if o := m.copyOf(ctx, r); o != nil {
			documents, selector.APIVersion = append(documents, o), o.GetAPIVersion()
		}
		isData := r.kind == kindClaim || r.kind == kindSecret
		selectors[isData] = append(selectors[isData], selector)
	}
	documents = append(documents, m.raw)
	for i, suffix := range []string{"", "-data"}[:len(selectors)] {
		policy, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&karmada.Policy{
			TypeMeta:   metav1.TypeMeta{APIVersion: version.String(), Kind: "PropagationPolicy"},
			ObjectMeta: metav1.ObjectMeta{Name: m.meta.Name + "-" + strings.ToLower(m.kind) + suffix},
			Spec: karmada.PolicySpec{
				Selectors: selectors[i > 0], Preserve: i > 0,
				Placement:          karmada.Placement{Affinity: karmada.Affinity{Names: m.Object.Clusters}},
				ConflictResolution: "Overwrite", // the running workload is taken over, and not started again
			},
		})
		m.fail(err)
		documents = append(documents, &object{Object: policy})
	}
	for _, o := range documents {
		remove(o, "ownerReferences finalizers", "metadata")
		o.SetNamespace(m.Object.Namespace)
	}
	m.note("apply --part=model to the hub's cluster, and --part=workload to the engine, which needs the namespace %s. "+
		"In each cluster, the engine overwrites objects with these names, and runs all replicas", m.Object.Namespace)
	return documents
}

// autoscalers returns what scales the workload, and tells Karmada to leave the replicas to that.
func (m *migration) autoscalers(ctx context.Context) (all []reference) {
	for _, kind := range []string{kindAutoscaler, kindKEDA} { // KEDA names its target with the same fields
		for _, scaler := range findAll[autoscalingv2.HorizontalPodAutoscaler](ctx, m, kind, "") {
			r, target := reference{kind, scaler.Name}, scaler.Spec.ScaleTargetRef
			if owner := metav1.GetControllerOf(&scaler); owner != nil && owner.Kind == kindKEDA {
				r = reference{kindKEDA, owner.Name}
			}
			if cmp.Or(target.Kind, kindDeployment) == m.kind && target.Name == m.meta.Name && !slices.Contains(all, r) {
				all = append(all, r)
			}
		}
	}
	if len(all) == 0 {
		return nil
	} else if m.kind != kindDeployment {
		m.fail(fmt.Errorf("the autoscaler %s scales it, and Karmada would undo that for a %s: "+
			"remove the autoscaler, and create a FederatedHPA in Karmada afterwards", all[0].name, m.kind))
	}
	m.note("the autoscaler %s sets the replicas in each cluster, so each needs its metrics. "+
		"A ScaledObject also needs KEDA and its TriggerAuthentication there, and KEDA's CRDs in the engine", all[0].name)
	m.raw.SetLabels(labels.Merge(m.meta.Labels, labels.Set{"resourcetemplate.karmada.io/retain-replicas": "true"}))
	return all
}

// copyOf returns an object without what belongs to its cluster, or nil if the user has to copy it.
func (m *migration) copyOf(ctx context.Context, r reference) (o *object) {
	if r.kind != kindSecret {
		o = get[object](ctx, m, r.kind, r.name)
	}
	switch {
	case o == nil:
		m.note("the %s %s is not printed: create it in the engine, for example with: "+
			"karmadactl promote %s %[2]s -n %[4]s -C CLUSTER --auto-create-policy=false",
			r.kind, r.name, strings.ToLower(r.kind), m.Object.Namespace)
	case r.kind == kindAccount:
		delete(o.Object, "secrets")
		m.note("the roles of the ServiceAccount %s, and its pull Secrets, do not follow to other clusters", r.name)
	case r.kind == kindService:
		if address, _, _ := unstructured.NestedString(o.Object, "spec", "clusterIP"); address != corev1.ClusterIPNone {
			remove(o, "clusterIP clusterIPs healthCheckNodePort", "spec")
		}
	case r.kind == kindClaim:
		remove(o, "volumeName", "spec")
		remove(o, "pv.kubernetes.io/ volume.kubernetes.io/ volume.beta.kubernetes.io/", "metadata", "annotations")
		m.note("the claim %s needs a volume in each cluster, and its files do not follow", r.name)
	}
	return o
}

// dependencies returns the objects that the changed Pod names, and the Services that select it.
func (m *migration) dependencies(ctx context.Context) []reference {
	all := referencesIn(m.raw.Object["spec"], "")
	all = append(all, reference{kindAccount, cmp.Or(m.pod.ServiceAccountName, m.pod.DeprecatedServiceAccount)})
	for _, v := range m.pod.Volumes {
		if v.HostPath != nil {
			m.note("the volume %s is a path of the node: the nodes of all clusters need it", v.Name)
		}
	}
	for _, s := range findAll[corev1.Service](ctx, m, kindService, "") {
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
	return slices.Compact(all)
}

// referencesIn returns the objects that a field of a Pod, or any field in it, names.
func referencesIn(field any, key string) (all []reference) {
	switch value := field.(type) {
	case []any:
		for _, item := range value {
			all = append(all, referencesIn(item, key)...)
		}
	case map[string]any:
		name, _ := cmp.Or(value["name"], value["secretName"], value["claimName"]).(string)
		switch {
		case oneOf(key, "configMap configMapRef configMapKeyRef"):
			return []reference{{kindConfigMap, name}}
		case oneOf(key, "secret secretRef secretKeyRef nodePublishSecretRef imagePullSecrets"):
			return []reference{{kindSecret, name}}
		case key == "persistentVolumeClaim":
			return []reference{{kindClaim, name}}
		}
		for key, inner := range value {
			all = append(all, referencesIn(inner, key)...)
		}
	}
	return all
}
