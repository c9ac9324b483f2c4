package member

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube/extrameta"
)

// With volume: Fluid, each namespace gets a chain of objects:
//
//	PVC with the usual name -> PV of Fluid's driver -> Dataset and ThinRuntime -> store: a PVC and a PV of Shoal's driver
//
// On each node that needs the model, Fluid starts a Pod that mounts the store, and binds it where Fluid's driver expects
// it. So all Pods read the node's one copy.
//
// Fluid refuses names such as qwen2.5-7b, and names its own PVC after the Dataset. So Shoal makes the PVC with the usual
// name, and a PV for it that repeats Fluid's. The chain is deleted from left to right.

const (
	fluidDriver = "fuse.csi.fluid.io"
	// fluidNameAttribute and fluidNamespaceAttribute of a PV name its ThinRuntime.
	fluidNameAttribute, fluidNamespaceAttribute = "runtime_name", "runtime_namespace"
	// fluidSizeAnnotation of a Dataset is the size of Fluid's own PVC. Without it, that asks for fluidDefaultSize.
	fluidSizeAnnotation, fluidDefaultSize = "pvc.fluid.io/resources.requests.storage", "100Pi"
	// storeLabel is "true" on the PV and the PVC of a store.
	storeLabel = "shoal.dev/fluid-store"

	noFluidMessage = "this cluster has no Fluid: install Fluid 1.0.8 or later and run helm upgrade for Shoal with fluid.enabled, " +
		"or set spec.targets.clusters.volume to CSI"
)

var (
	fluidAPI    = schema.GroupVersion{Group: "data.fluid.io", Version: "v1alpha1"}
	datasetKind = fluidAPI.WithKind("Dataset")
	runtimeKind = fluidAPI.WithKind("ThinRuntime")
)

// fluidObjects are the objects behind the PVCs of a ModelReplica.
type fluidObjects struct {
	datasets, runtimes map[string]*unstructured.Unstructured // by namespace
	stores             volumes
	// refusals say why the cluster refuses Fluid's own PVC, by namespace.
	refusals map[string]string
}

func newFluidObjects() *fluidObjects {
	return &fluidObjects{
		datasets: map[string]*unstructured.Unstructured{}, runtimes: map[string]*unstructured.Unstructured{},
		stores: newVolumes(), refusals: map[string]string{},
	}
}

func (f *fluidObjects) isEmpty() bool {
	return len(f.datasets)+len(f.runtimes)+len(f.stores.pvs)+len(f.stores.pvcs) == 0
}

func isOfFluid(pv *corev1.PersistentVolume) bool {
	return pv.Spec.CSI != nil && pv.Spec.CSI.Driver == fluidDriver
}

var notInLabel = regexp.MustCompile(`^[^a-z]+|[^a-z0-9]+`)

// datasetName returns a name that Fluid accepts: a DNS-1035 label, short enough for a Helm release. It differs for each
// ModelReplica, so that a successor never meets the objects or mounts of its predecessor.
func datasetName(r *shoalv1alpha1.ModelReplica) string {
	readable := strings.Trim(fmt.Sprintf("%.24s", notInLabel.ReplaceAllString(r.Spec.ClaimName, "-")), "-")
	return cmp.Or(readable, "model") + "-" + digest.FromString(r.Name + string(r.UID)).Encoded()[:8]
}

// storeName returns the name of the PVC that Fluid's Pods mount.
func storeName(r *shoalv1alpha1.ModelReplica) string { return datasetName(r) + "-store" }

// fluidList is an answer of the API server. It counts for maxRetryDelay.
type fluidList struct {
	unstructured.UnstructuredList
	err error
	at  time.Time
}

// listFluid reads Fluid's objects if any ModelReplica needs that. They are not watched: Fluid may come and go.
func (m *reconciler) listFluid(ctx context.Context, o *clusterObjects) error {
	if !slices.ContainsFunc(o.replicas, func(r shoalv1alpha1.ModelReplica) bool {
		return r.Spec.Volume == v1alpha1.VolumeFluid || !o.fluid[r.UID].isEmpty()
	}) {
		return nil
	}
	if m.cfg.FluidProfile == "" {
		o.noFluid = noFluidMessage
		return nil
	}
	for _, kind := range []schema.GroupVersionKind{datasetKind, runtimeKind} {
		list := m.fluidLists[kind.Kind]
		if time.Since(list.at) >= maxRetryDelay {
			list = fluidList{at: time.Now()}
			list.SetGroupVersionKind(kind)
			list.err = m.apiServer.List(ctx, &list.UnstructuredList, client.HasLabels{ReplicaLabel})
		}
		switch err := list.err; {
		case apimeta.IsNoMatchError(err) || apierrors.IsNotFound(err):
			o.noFluid = noFluidMessage
		case apierrors.IsForbidden(err):
			o.noFluid = "the controller may not use Fluid: run helm upgrade for Shoal: " + conditions.OneLine(err)
		case err != nil:
			return err
		}
		m.fluidLists[kind.Kind] = list
		for i := range list.Items {
			item := &list.Items[i]
			switch owner := metav1.GetControllerOf(item); {
			case owner == nil || o.fluid[owner.UID] == nil:
			case kind == datasetKind:
				o.fluid[owner.UID].datasets[item.GetNamespace()] = item
			default:
				o.fluid[owner.UID].runtimes[item.GetNamespace()] = item
			}
		}
	}
	return nil
}

// findFluidVolumes sets existing.ofFluid or fluid.refusals for the namespaces that lack Shoal's PV.
func (m *reconciler) findFluidVolumes(ctx context.Context, r *shoalv1alpha1.ModelReplica, existing volumes, fluid *fluidObjects) error {
	for namespace, dataset := range fluid.datasets {
		if existing.pvs[volumeName(r, namespace)] != nil || !dataset.GetDeletionTimestamp().IsZero() {
			continue
		}
		var claim corev1.PersistentVolumeClaim
		var pv corev1.PersistentVolume
		err := m.apiServer.Get(ctx, client.ObjectKeyFromObject(dataset), &claim)
		if apierrors.IsNotFound(err) && r.DeletionTimestamp.IsZero() {
			fluid.refusals[namespace] = m.tryFluidClaim(ctx, dataset, existing.claimSize(namespace))
		}
		if err == nil && claim.Spec.VolumeName != "" {
			err = m.apiServer.Get(ctx, client.ObjectKey{Name: claim.Spec.VolumeName}, &pv)
		}
		if client.IgnoreNotFound(err) != nil {
			return err
		}
		if !isOfFluid(&pv) || isOtherKind(r, &pv) || pv.Spec.CSI.VolumeAttributes[fluidNamespaceAttribute] != namespace {
			continue
		}
		// With the same handle, Fluid's driver finds the ThinRuntime when it ends its Pod on a node.
		source := &corev1.CSIPersistentVolumeSource{Driver: fluidDriver, VolumeHandle: pv.Spec.CSI.VolumeHandle, ReadOnly: true}
		// Otherwise, the driver makes a bind mount. It recognizes mounts by their device, so it could not remove one of a
		// model on the kubelet's disk, and Pods would stay in Terminating.
		source.VolumeAttributes = map[string]string{"node_publish_method": "symlink"}
		for _, key := range []string{"fluid_path", "mount_type", fluidNameAttribute, fluidNamespaceAttribute} {
			source.VolumeAttributes[key] = pv.Spec.CSI.VolumeAttributes[key]
		}
		existing.ofFluid[namespace] = source
	}
	return nil
}

// tryFluidClaim returns why the cluster refuses the PVC that Fluid makes for a Dataset, or "". Fluid itself says that
// only in its log. size is what a new PVC should ask for.
func (m *reconciler) tryFluidClaim(ctx context.Context, dataset *unstructured.Unstructured, size int64) string {
	asks, err := resource.ParseQuantity(dataset.GetAnnotations()[fluidSizeAnnotation])
	if err != nil {
		asks = resource.MustParse(fluidDefaultSize)
	}
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: dataset.GetNamespace(), Name: dataset.GetName()},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany}, StorageClassName: new("fluid"),
			Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: asks}},
		},
	}
	if err = extrameta.DryRun(ctx, m.client, claim); !isRefusal(err) {
		return ""
	}
	if asks.CmpInt64(size) == 0 {
		return fmt.Sprintf("the cluster refuses Fluid's %s: %s", kindAndName(claim), describeRefusal(err))
	}
	return fmt.Sprintf("the cluster refuses Fluid's %s: run kubectl annotate --overwrite dataset --namespace %s %s %s=%s (%v)",
		kindAndName(claim), claim.Namespace, claim.Name, fluidSizeAnnotation, resource.NewQuantity(size, resource.BinarySI), err)
}

// planFluid adds the objects behind the PVCs to a plan of planVolumes. Like that, it is a pure function.
func (p *volumePlan) planFluid(r *shoalv1alpha1.ModelReplica, existing volumes, cluster *clusterObjects, profile string) {
	fluid := cluster.fluid[r.UID]
	if r.Spec.Volume == v1alpha1.VolumeFluid {
		p.noFluid = cluster.noFluid
	}
	for _, namespace := range p.served {
		if p.noFluid == "" {
			p.planDataset(r, cluster.namespaces[namespace], fluid, profile)
		}
		if dataset := fluid.datasets[namespace]; dataset == nil || phaseOf(dataset) != "Bound" || existing.pvs[volumeName(r, namespace)] == nil {
			p.fluidWaits = append(p.fluidWaits, fmt.Sprintf(
				"Fluid has not bound the Dataset %s/%s yet: if this does not change, check that Fluid's controllers run", namespace, datasetName(r)))
		}
	}
	if p.noFluid != "" {
		p.fluidWaits = nil
	}
	isNeeded := func(namespace string) bool {
		pv := existing.pvs[volumeName(r, namespace)]
		isBehindVolume := pv != nil && isOfFluid(pv)
		return isBehindVolume || slices.Contains(p.served, namespace)
	}
	for _, objects := range []map[string]*unstructured.Unstructured{fluid.datasets, fluid.runtimes} {
		for _, namespace := range slices.Sorted(maps.Keys(objects)) {
			if o := objects[namespace]; !isNeeded(namespace) {
				if o.GetDeletionTimestamp().IsZero() {
					p.delete = append(p.delete, o)
				}
				p.fluidWaits = append(p.fluidWaits, "Fluid has not removed the "+kindAndName(o)+" yet")
			}
		}
	}
	p.deleteUnwanted(fluid.stores, func(namespace string) bool {
		return isNeeded(namespace) || fluid.datasets[namespace] != nil || fluid.runtimes[namespace] != nil
	})
}

func phaseOf(dataset *unstructured.Unstructured) string {
	phase, _, _ := unstructured.NestedString(dataset.Object, "status", "phase") // "" if there is none
	return phase
}

// planDataset plans the store, the Dataset and the ThinRuntime of a namespace.
func (p *volumePlan) planDataset(r *shoalv1alpha1.ModelReplica, in *metav1.PartialObjectMetadata, fluid *fluidObjects, profile string) {
	name, namespace := datasetName(r), in.Name
	const enforce = "pod-security.kubernetes.io/enforce"
	if level := in.Labels[enforce]; level != "" && level != "privileged" {
		p.problems = append(p.problems, fmt.Sprintf(
			"Fluid runs a privileged Pod in the namespace %s, which has %s=%s: remove that label, or use the volume CSI", namespace, enforce, level))
	}
	if refusal := fluid.refusals[namespace]; refusal != "" {
		p.problems = append(p.problems, refusal)
	}
	pv, pvc := namedPair(r, namespace+"."+storeName(r), namespace, storeName(r))
	pv.Labels[storeLabel], pvc.Labels[storeLabel] = "true", "true"
	p.planPair(r, pv, pvc, fluid.stores)
	create := func(kind schema.GroupVersionKind, spec map[string]any) {
		o := &unstructured.Unstructured{Object: map[string]any{"spec": spec}}
		o.SetGroupVersionKind(kind)
		o.SetNamespace(namespace)
		o.SetName(name)
		o.SetLabels(labelsFor(r))
		if kind == datasetKind {
			size := resource.NewQuantity(fluid.stores.claimSize(namespace), resource.BinarySI)
			o.SetAnnotations(map[string]string{fluidSizeAnnotation: size.String()})
		}
		p.create = append(p.create, o)
	}
	if fluid.datasets[namespace] == nil {
		create(datasetKind, map[string]any{
			"accessModes": []any{string(corev1.ReadOnlyMany)},
			"mounts":      []any{map[string]any{"name": "model", "mountPoint": "shoal://" + r.Name, "readOnly": true}},
		})
	}
	if fluid.runtimes[namespace] == nil {
		create(runtimeKind, map[string]any{
			"profileName": profile,
			"volumes":     []any{map[string]any{"name": "model", "persistentVolumeClaim": map[string]any{"claimName": pvc.Name, "readOnly": true}}},
			"fuse": map[string]any{
				"cleanPolicy":  "OnDemand", // otherwise, Fluid's Pod stays, and keeps the model on the node
				"volumeMounts": []any{map[string]any{"name": "model", "mountPath": "/model", "readOnly": true}},
			},
		})
	}
}
