package member

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
)

const (
	// Driver is the name of the CSI driver that Shoal's peers implement.
	Driver = "csi.shoal.dev"
	// ReplicaLabel is a label on PVs and PVCs. Its value is the name of their ModelReplica.
	ReplicaLabel = "shoal.dev/replica"
	// ModelsLabel is "true" on namespaces that accept PVCs of ModelDistributions in other namespaces.
	ModelsLabel = "shoal.dev/models"
)

// volumes are the existing PVs and PVCs of a ModelReplica. There is one of each for every namespace.
type volumes struct {
	pvs  map[string]*corev1.PersistentVolume      // by name
	pvcs map[string]*corev1.PersistentVolumeClaim // by namespace
	// users are the Pods that use the PVCs, by namespace. They are only looked up for PVCs that have to go.
	users map[string][]string
	// ofFluid are the volumes that Fluid has made, by namespace. They are only looked up for PVs that have to be created.
	ofFluid map[string]*corev1.CSIPersistentVolumeSource
	// minimums are the least sizes of PVCs, by namespace. They are only looked up for PVCs that have to be created.
	minimums map[string]int64
}

func newVolumes() volumes {
	return volumes{
		pvs: map[string]*corev1.PersistentVolume{}, pvcs: map[string]*corev1.PersistentVolumeClaim{},
		users: map[string][]string{}, ofFluid: map[string]*corev1.CSIPersistentVolumeSource{},
		minimums: map[string]int64{},
	}
}

// volumePlan is what to change about the volumes of a ModelReplica, and what is not ready yet.
type volumePlan struct {
	create []client.Object
	delete []client.Object
	// rebind lists the PVs whose PVC was deleted and recreated. The value is the UID of the new PVC.
	rebind map[*corev1.PersistentVolume]types.UID
	// handOver, adopt and unprotect are the steps of handover.go.
	handOver, adopt []client.Object
	unprotect       []*corev1.PersistentVolume
	// remind are the PVCs that are not bound, although Kubernetes knows their PVs.
	remind []*corev1.PersistentVolumeClaim
	// problems are messages about what a person has to correct.
	problems []string
	// pending are the namespaces whose PVC is not bound yet.
	pending []string
	// served are the namespaces that get a PVC of the ModelReplica's kind.
	served []string
	// noFluid is why Fluid's objects cannot be created. fluidWaits say what Fluid has not done yet.
	noFluid    string
	fluidWaits []string
}

// planVolumes decides what to do about the volumes of r. It is a pure function. namespaces are all namespaces of the
// cluster.
//
// The PV and the PVC of a namespace are pre-bound to each other. A PVC with only a storage class could be bound to an
// empty volume. A problem with one namespace does not affect the others.
//
// A deleted ModelReplica keeps each PVC for as long as Pods use it. Kubernetes schedules no Pod with a deleted PVC, and
// a Deployment ends its old Pods only when the new ones run: each would wait for the other.
func planVolumes(r *shoalv1alpha1.ModelReplica, existing volumes, namespaces map[string]*metav1.PartialObjectMetadata) volumePlan {
	plan := volumePlan{rebind: map[*corev1.PersistentVolume]types.UID{}}
	if r.DeletionTimestamp.IsZero() && !isKnownKind(r.Spec.Volume) {
		problem := fmt.Sprintf("this release of Shoal does not know the volume %q, and leaves the volumes as they are: upgrade it", r.Spec.Volume)
		plan.problems = []string{problem}
		return plan
	}
	if handsOver(r, existing) {
		plan.handOver = existing.filter(isOwned)
		return plan
	}
	wanted := map[string]bool{}
	if r.Spec.Volume == v1alpha1.VolumeCSI || r.Spec.Volume == v1alpha1.VolumeFluid {
		for _, n := range r.Spec.Namespaces {
			namespace := string(n)
			if !r.DeletionTimestamp.IsZero() && !existing.inUse(namespace) {
				continue
			}
			if problem := namespaceProblem(r, namespace, namespaces[namespace]); problem != "" {
				plan.problems = append(plan.problems, problem)
				// A namespace with a claim exists, even if the cache lacks it.
				isUnlisted := namespaces[namespace] == nil
				wanted[namespace] = isUnlisted && existing.hasClaim(r, namespace)
				continue
			}
			wanted[namespace] = plan.planNamespace(r, namespace, existing)
		}
	}
	plan.deleteUnwanted(existing, func(namespace string) bool { return wanted[namespace] })
	return plan
}

// planNamespace plans the PV and the PVC of a namespace that should have them. It reports whether those that exist stay.
func (p *volumePlan) planNamespace(r *shoalv1alpha1.ModelReplica, namespace string, existing volumes) (stay bool) {
	newPV, newPVC := volumePair(r, namespace)
	pv := existing.pvs[newPV.Name]
	switch {
	case pv != nil && isOtherKind(r, pv): // the kubelet could not unmount a volume whose driver has changed
		if stay = existing.inUse(namespace); stay {
			p.problems = append(p.problems, fmt.Sprintf("the PVC %s/%s has an earlier kind of volume, which is replaced after the end of these Pods: %s",
				namespace, newPVC.Name, words.FirstOf(existing.users[namespace], ", ")))
		}
		p.pending = append(p.pending, namespace)
		return stay
	case r.Spec.Volume == v1alpha1.VolumeFluid:
		p.served = append(p.served, namespace)
		if newPV.Spec.CSI = existing.ofFluid[namespace]; pv == nil && newPV.Spec.CSI == nil {
			p.pending = append(p.pending, namespace)
			return true
		}
	case pv != nil && !isMountable(r, pv):
		problem := fmt.Sprintf("this release of Shoal cannot mount the PersistentVolume %s: upgrade it, or delete the volume and its claim", pv.Name)
		p.problems = append(p.problems, problem)
		return true
	}
	p.planPair(r, newPV, newPVC, existing)
	return true
}

// isOtherKind reports whether a PV is of Fluid and should not be, or the reverse, or has another Dataset than r.
func isOtherKind(r *shoalv1alpha1.ModelReplica, pv *corev1.PersistentVolume) bool {
	if r.Spec.Volume != v1alpha1.VolumeFluid {
		return isOfFluid(pv)
	}
	return !isOfFluid(pv) || pv.Spec.CSI.VolumeAttributes[fluidNameAttribute] != datasetName(r)
}

func (v volumes) hasOtherKind(r *shoalv1alpha1.ModelReplica) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(v.pvs)), func(pv *corev1.PersistentVolume) bool { return isOtherKind(r, pv) })
}

// hasClaim reports whether a namespace has its PVC, or the PV says so.
func (v volumes) hasClaim(r *shoalv1alpha1.ModelReplica, namespace string) bool {
	pv := v.pvs[volumeName(r, namespace)]
	isBound := pv != nil && pv.Status.Phase == corev1.VolumeBound
	return isBound || v.pvcs[namespace] != nil
}

// inUse reports whether Pods use the PVC of a namespace, and nobody has deleted it.
func (v volumes) inUse(namespace string) bool {
	return len(v.users[namespace]) > 0 && v.pvcs[namespace].DeletionTimestamp.IsZero()
}

// deleteUnwanted plans to delete the volumes of all namespaces that are not wanted.
func (p *volumePlan) deleteUnwanted(existing volumes, wanted func(namespace string) bool) {
	for namespace, pvc := range existing.pvcs {
		if !wanted(namespace) && pvc.DeletionTimestamp.IsZero() {
			p.delete = append(p.delete, pvc)
		}
	}
	for _, pv := range existing.pvs {
		// A PV is deleted after its PVC, because a Pod may still use both.
		if namespace := pv.Spec.ClaimRef.Namespace; !wanted(namespace) && existing.pvcs[namespace] == nil && pv.DeletionTimestamp.IsZero() {
			p.delete = append(p.delete, pv)
		}
	}
}

func isKnownKind(kind v1alpha1.VolumeKind) bool {
	return kind == v1alpha1.VolumeCSI || kind == v1alpha1.VolumeImage || kind == v1alpha1.VolumeFluid
}

// isMountable reports whether the CSI driver can mount a PV. Release 0.0.1 called the attribute "replica".
func isMountable(r *shoalv1alpha1.ModelReplica, pv *corev1.PersistentVolume) bool {
	return pv.Spec.CSI != nil && cmp.Or(pv.Spec.CSI.VolumeAttributes["model"], pv.Spec.CSI.VolumeAttributes["replica"]) == r.Name
}

// namespaceProblem returns why a namespace cannot have a PVC, "" if it can. namespace is nil if it does not exist.
func namespaceProblem(r *shoalv1alpha1.ModelReplica, name string, namespace *metav1.PartialObjectMetadata) string {
	own, _, _ := strings.Cut(r.Name, ".")
	switch {
	case namespace == nil:
		return fmt.Sprintf("this cluster has no namespace %s: create it, or set the chart's value member.createNamespaces", name)
	case !namespace.DeletionTimestamp.IsZero():
		return fmt.Sprintf("the namespace %s is being deleted: create it again", name)
	case name != own && modeluse.IsClaimName(r.Spec.ClaimName):
		return fmt.Sprintf("in the namespace %s, the name %s is reserved for models that its own Pods name: give the ModelDistribution another name",
			name, r.Spec.ClaimName)
	case name != own && namespace.Labels[ModelsLabel] != "true":
		return fmt.Sprintf("the namespace %s does not accept models of other namespaces: kubectl label namespace %s %s=true", name, name, ModelsLabel)
	}
	return ""
}

// planPair plans the PV and the PVC of one namespace, so that they become bound to each other. The PV is never
// smaller than the PVC, and a bound PVC keeps its capacity: Kubernetes would try to resize the volume otherwise.
func (p *volumePlan) planPair(r *shoalv1alpha1.ModelReplica, newPV *corev1.PersistentVolume, newPVC *corev1.PersistentVolumeClaim, existing volumes) {
	namespace := newPVC.Namespace
	pv, pvc := existing.pvs[newPV.Name], existing.pvcs[namespace]
	outdated := pv != nil && (namesOtherImage(pv, r) || isOtherCache(pv, r))
	if pvc == nil || pvc.Status.Phase != corev1.ClaimBound || !pvc.DeletionTimestamp.IsZero() || pv == nil || outdated {
		p.pending = append(p.pending, namespace)
	}
	if pvc != nil && !isOwned(pvc) {
		p.adopt = append(p.adopt, pvc)
	}
	size := existing.claimSize(namespace)
	switch {
	case pvc == nil && pv != nil && pv.Spec.Capacity.Storage().CmpInt64(size) < 0:
		p.replace(pv)
		return
	case outdated:
		p.replace(pv)
	case pv == nil:
		newPV.Spec.Capacity = storage(max(r.Spec.Bytes, size))
		if pvc != nil { // somebody has deleted the PV. The PVC is Lost until a new PV names its UID
			newPV.Spec.ClaimRef.UID = pvc.UID
			newPV.Spec.Capacity = storage(max(pvc.Spec.Resources.Requests.Storage().Value(), pvc.Status.Capacity.Storage().Value()))
		}
		p.create = append(p.create, newPV)
	case !isOwned(pv):
		p.adopt = append(p.adopt, pv)
	case pvc != nil && pv.Spec.ClaimRef.UID != pvc.UID && (pv.Spec.ClaimRef.UID != "" || pvc.Status.Phase == corev1.ClaimLost):
		p.rebind[pv] = pvc.UID
	case pvc != nil && pvc.Status.Phase == corev1.ClaimPending && pv.Status.Phase == corev1.VolumeAvailable:
		if pvc.Annotations[remindedAnnotation] == "" {
			p.remind = append(p.remind, pvc)
		}
	}
	if pvc == nil {
		newPVC.Spec.Resources.Requests = storage(size)
		p.create = append(p.create, newPVC)
	}
}

// cacheAttributes make the driver show the model as the cache of a model hub. A PV has those that are not empty.
func cacheAttributes(r *shoalv1alpha1.ModelReplica) map[string]string {
	return map[string]string{
		"huggingFaceName": string(r.Spec.HuggingFaceName), "modelScopeName": string(r.Spec.ModelScopeName),
		"commit": r.Spec.Commit, "revision": string(r.Spec.Revision),
	}
}

func isOtherCache(pv *corev1.PersistentVolume, r *shoalv1alpha1.ModelReplica) bool {
	for key, value := range cacheAttributes(r) {
		if pv.Spec.CSI.VolumeAttributes[key] != value {
			return true
		}
	}
	return false
}

func volumeName(r *shoalv1alpha1.ModelReplica, namespace string) string {
	return r.Name + "." + namespace
}

// volumePair returns the PV and the PVC of r in a namespace.
func volumePair(r *shoalv1alpha1.ModelReplica, namespace string) (*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {
	return namedPair(r, volumeName(r, namespace), namespace, r.Spec.ClaimName)
}

// namedPair returns a PV of Shoal's driver with this name, and its PVC.
func namedPair(r *shoalv1alpha1.ModelReplica, name, namespace, claim string) (*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {
	access := []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany}
	noClass := "" // prevents a provisioner from creating a volume for the PVC
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labelsFor(r)},
		Spec: corev1.PersistentVolumeSpec{
			Capacity: storage(max(r.Spec.Bytes, smallClaim)), AccessModes: access,
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain, StorageClassName: noClass,
			ClaimRef: &corev1.ObjectReference{Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: namespace, Name: claim},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: Driver, ReadOnly: true,
				VolumeHandle: digest.FromString(name).Encoded(), // the name may be longer than the 128 bytes that CSI allows
				// The driver looks up the model by its name. It uses the image if the tracker does not answer.
				VolumeAttributes: map[string]string{"model": r.Name, "image": r.Spec.Reference},
			}},
		},
	}
	// A restored PV may name an image that is gone, and the kubelet notices its replacement only
	// after minutes. Without a PV, a restored Pod gets no node until the model is back.
	pv.Labels[kube.NoBackupLabel] = "true"
	for key, value := range cacheAttributes(r) {
		if value != "" {
			pv.Spec.CSI.VolumeAttributes[key] = value
		}
	}
	pvc := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: claim, Namespace: namespace, Labels: labelsFor(r)},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: access, StorageClassName: &noClass, VolumeName: name,
			Resources: corev1.VolumeResourceRequirements{Requests: storage(smallClaim)},
		},
	}
	return pv, pvc
}

// labelsFor returns the labels of the objects that r creates. Those for Fluid stay out of backups:
// they depend on r's UID, which a restore changes.
func labelsFor(r *shoalv1alpha1.ModelReplica) map[string]string {
	labels := map[string]string{ReplicaLabel: labelValue(r.Name)}
	if r.Spec.Volume == v1alpha1.VolumeFluid {
		labels[kube.NoBackupLabel] = "true"
	}
	return labels
}

// labelValue returns name if it has at most 63 bytes, as label values must. The end of a longer name is replaced by a hash.
func labelValue(name string) string {
	const limit = 63
	if len(name) <= limit {
		return name
	}
	hash := digest.FromString(name).Encoded()[:10]
	return strings.TrimRight(name[:limit-len(hash)-1], "-._") + "-" + hash
}
