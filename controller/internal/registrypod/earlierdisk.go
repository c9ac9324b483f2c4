package registrypod

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The volume on a node's disk outlasts Shoal's namespace, and is then the only object that knows the
// node with the images. So a new installation, or a restored claim, takes that volume back. A claim
// that is deleted within an installation means the opposite: start again, on any node.

// installationAnnotation of the volume is the UID of the StatefulSet that has last used it.
const installationAnnotation = "shoal.dev/installation"

func (o objects) diskIsOfThisInstallation() bool {
	return o.volume.Annotations[installationAnnotation] == string(o.set.UID)
}

// hasEarlierDisk reports whether an earlier installation has left a disk that this one should use.
func (o objects) hasEarlierDisk(cfg Config) bool {
	mayUseNodeDisk := cfg.HasPeers && cfg.Class == ""
	nodeExists := o.diskNode() != "" && o.node != nil
	return mayUseNodeDisk && nodeExists && o.volumeIsFree() && !o.diskIsOfThisInstallation()
}

// volumeIsFree reports whether Kubernetes has found that no claim has the volume.
func (o objects) volumeIsFree() bool {
	return o.volume.DeletionTimestamp == nil && o.volume.Status.Phase != corev1.VolumeBound
}

// claimFor returns a claim for an earlier disk. It has no record, because the images are not known.
func claimFor(cfg Config, volume *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	claim := newClaim(cfg)
	claim.Spec.VolumeName, claim.Spec.Resources.Requests = volume.Name, volume.Spec.Capacity
	delete(claim.Annotations, recordAnnotation)
	return claim
}

// rebindDisk gives a released volume to the claim that names it. Kubernetes never does that itself.
func rebindDisk(_ Config, o objects) *step {
	if !o.hasNodeDisk() || !o.volumeIsFree() || o.volumeNamesClaim() {
		return nil
	}
	bound := o.volume.DeepCopy()
	bound.Spec.ClaimRef = newNodeVolume(o.claim).Spec.ClaimRef
	return &step{what: "give the earlier disk to the new claim", change: bound, before: o.volume}
}

func noteInstallation(cfg Config, o objects) *step {
	if !cfg.HasPeers || !o.hasNodeDisk() || o.diskIsOfThisInstallation() {
		return nil
	}
	noted := o.volume.DeepCopy()
	metav1.SetMetaDataAnnotation(&noted.ObjectMeta, installationAnnotation, string(o.set.UID))
	return &step{what: "note the installation on the volume", change: noted, before: o.volume}
}
