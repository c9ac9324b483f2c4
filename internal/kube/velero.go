package kube

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This file tells the backup tool Velero what it need not save. The controller marks Pods and its
// own objects with it. A user's own exclusions always stay.

const (
	// NoBackupLabel is "true" on objects that no backup should have. That includes a Pod's volumes.
	NoBackupLabel = "velero.io/exclude-from-backup"
	// VolumesAnnotation of a Pod lists the volumes whose files are not copied, separated by commas.
	VolumesAnnotation = "backup.velero.io/backup-volumes-excludes"
)

// NoBackupOfVolume adds a volume to the VolumesAnnotation of a Pod, unless it is there.
func NoBackupOfVolume(pod *metav1.ObjectMeta, volume string) {
	list := pod.Annotations[VolumesAnnotation]
	if slices.Contains(strings.Split(list, ","), volume) {
		return
	}
	if list != "" {
		list += ","
	}
	metav1.SetMetaDataAnnotation(pod, VolumesAnnotation, list+volume)
}
