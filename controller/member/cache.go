package member

import (
	"context"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/tracker/wire"
)

// CacheObjects returns the options of the manager's cache. They limit it to what a member needs: its own volumes, the
// Secrets that hubs write into its namespace, and a few fields of nodes and Pods.
func CacheObjects(namespace string) map[client.Object]cache.ByObject {
	return map[client.Object]cache.ByObject{
		&corev1.PersistentVolume{}:      {Label: withLabel(ReplicaLabel)},
		&corev1.PersistentVolumeClaim{}: {Label: withLabel(ReplicaLabel)},
		&corev1.Secret{}:                {Namespaces: map[string]cache.Config{namespace: {LabelSelector: withLabel(clusters.HubLabel)}}},
		&corev1.Node{}:                  {Transform: keepNodeFields},
		&corev1.Pod{}:                   scheduling.PodCache(),
	}
}

func withLabel(name string) labels.Selector {
	selector, err := labels.Parse(name)
	if err != nil { // impossible: the labels are constants
		panic(err)
	}
	return selector
}

// keepNodeFields removes the fields of a node that a member does not need. The status alone lists up to 50 images.
func keepNodeFields(o any) (any, error) {
	if n, ok := o.(*corev1.Node); ok {
		n.ManagedFields, n.Annotations, n.Spec = nil, nil, corev1.NodeSpec{Unschedulable: n.Spec.Unschedulable, Taints: n.Spec.Taints}
		n.Status = corev1.NodeStatus{
			Allocatable: n.Status.Allocatable,
			NodeInfo:    corev1.NodeSystemInfo{ContainerRuntimeVersion: n.Status.NodeInfo.ContainerRuntimeVersion, KubeletVersion: n.Status.NodeInfo.KubeletVersion},
			Conditions:  slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type != corev1.NodeReady }),
		}
	}
	return o, nil
}

// nodeChanged reports whether an update of a node matters to a member. Most updates are heartbeats.
func nodeChanged(e event.UpdateEvent) bool {
	before, isNode := e.ObjectOld.(*corev1.Node)
	now, isNodeToo := e.ObjectNew.(*corev1.Node)
	return !isNode || !isNodeToo || scheduling.NodeIsUp(before) != scheduling.NodeIsUp(now) ||
		!maps.Equal(before.Labels, now.Labels) || kube.ImageVolumesOnNode(before) != kube.ImageVolumesOnNode(now)
}

// clusterObjects are the objects of the cluster that a reconciliation uses. They share their maps and slices with
// the cache: copy an object before you change it.
type clusterObjects struct {
	replicas   []shoalv1alpha1.ModelReplica
	nodes      []corev1.Node
	drivers    []storagev1.CSINode // which CSI drivers each node has
	namespaces map[string]*metav1.PartialObjectMetadata
	expected   []corev1.Pod                // see regionState
	peers      map[string]bool             // the nodes that have a peer's Pod, and whether it is ready
	starting   []corev1.Pod                // see startsWithVolume
	volumes    map[types.UID]volumes       // by ModelReplica
	fluid      map[types.UID]*fluidObjects // by ModelReplica
	// imageProgress is how far each node is with the images of its starting Pods.
	imageProgress map[string][]wire.ImageProgress
	// noFluid is why no Fluid volumes can be made, or "".
	noFluid string
	// leftovers are volumes that were handed over to a ModelReplica that does not exist, by its name.
	leftovers map[string]volumes
	// byVolume and lacksPeer keep the results of modelOf and nodesWithoutPeer.
	byVolume  map[client.ObjectKey]string
	lacksPeer map[string]bool
}

// listObjects reads the objects from the cache.
func (m *reconciler) listObjects(ctx context.Context) (*clusterObjects, error) {
	var replicas shoalv1alpha1.ModelReplicaList
	var nodes corev1.NodeList
	var drivers storagev1.CSINodeList
	var pvs corev1.PersistentVolumeList
	var pvcs corev1.PersistentVolumeClaimList
	namespaces := metav1.PartialObjectMetadataList{}
	namespaces.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("NamespaceList"))
	var failed error
	for _, list := range []client.ObjectList{&replicas, &nodes, &drivers, &pvs, &pvcs, &namespaces} {
		failed = errors.Join(failed, m.client.List(ctx, list, client.UnsafeDisableDeepCopy))
	}
	if failed != nil {
		return nil, failed
	}
	o := &clusterObjects{
		replicas: replicas.Items, nodes: nodes.Items, drivers: drivers.Items,
		namespaces: map[string]*metav1.PartialObjectMetadata{}, volumes: map[types.UID]volumes{},
		leftovers: map[string]volumes{}, fluid: map[types.UID]*fluidObjects{},
	}
	var err error
	if o.peers, err = m.listPeers(ctx); err != nil {
		return nil, err
	}
	if o.starting, err = listPods(ctx, m.starting); err != nil {
		return nil, err
	}
	for i := range namespaces.Items {
		o.namespaces[namespaces.Items[i].Name] = &namespaces.Items[i]
	}
	byName := map[string]volumes{}
	for i := range o.replicas {
		r := &o.replicas[i]
		o.volumes[r.UID], o.fluid[r.UID] = newVolumes(), newFluidObjects()
		byName[r.Name] = o.volumes[r.UID]
	}
	for i := range pvs.Items {
		pv := &pvs.Items[i]
		if group, ok := o.groupOf(pv, byName); ok && pv.Spec.ClaimRef != nil {
			group.pvs[pv.Name] = pv
		}
	}
	for i := range pvcs.Items {
		pvc := &pvcs.Items[i]
		if group, ok := o.groupOf(pvc, byName); ok {
			group.pvcs[pvc.Namespace] = pvc
		}
	}
	if err := o.addRestored(ctx, m.apiServer, findOwnerless(pvs.Items, pvcs.Items)); err != nil {
		return nil, err
	}
	return o, m.listFluid(ctx, o)
}

// groupOf returns the volumes to which a PV or a PVC belongs. byName are the volumes of the existing ModelReplicas.
func (o *clusterObjects) groupOf(volume client.Object, byName map[string]volumes) (group volumes, ok bool) {
	if owner := metav1.GetControllerOf(volume); owner != nil {
		if group, ok = o.volumes[owner.UID]; ok && volume.GetLabels()[storeLabel] != "" {
			group = o.fluid[owner.UID].stores
		}
		return group, ok
	}
	name := handedOverTo(volume)
	if group, ok = byName[name]; ok || name == "" {
		return group, ok
	}
	if _, ok := o.leftovers[name]; !ok {
		o.leftovers[name] = newVolumes()
	}
	return o.leftovers[name], true
}

func (o *clusterObjects) replicaNames() map[string]bool {
	names := map[string]bool{}
	for i := range o.replicas {
		r := &o.replicas[i]
		names[r.Name] = true
		for _, image := range r.Spec.EarlierImages {
			names[wire.EarlierName(r.Name, image)] = true
		}
	}
	return names
}

func (o *clusterObjects) nodeNames() map[string]bool {
	names := map[string]bool{}
	for i := range o.nodes {
		names[o.nodes[i].Name] = true
	}
	return names
}

// hasDriver reports whether the kubelet of at least one node knows Shoal's CSI driver.
func (o *clusterObjects) hasDriver() bool { return slices.ContainsFunc(o.drivers, knowsDriver) }

func knowsDriver(n storagev1.CSINode) bool {
	return slices.ContainsFunc(n.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == Driver })
}
