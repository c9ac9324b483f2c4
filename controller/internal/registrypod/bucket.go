package registrypod

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube"
)

// storageAnnotation of the Pod is inBucket, or toBucket while it also mounts the volume to copy it.
// The chart sets it, so it always agrees with the Pod's flags and volumes.
const storageAnnotation, inBucket, toBucket = "shoal.dev/storage", "bucket", "volume-to-bucket"

func (o objects) wantsStorage(kind string) bool {
	return o.set != nil && o.set.Spec.Template.Annotations[storageAnnotation] == kind
}

// describeMove returns the next step from a volume to a bucket, or "".
func describeMove(cfg Config, o objects) string {
	switch {
	case o.hasUnusedClaim:
		return "it uses a bucket, and its earlier volume may have the only copy of uploaded models. " +
			"To copy them, set the Helm value registry.bucket.copyVolume. If that is done, run " + deleteClaim(cfg)
	case !o.wantsStorage(toBucket):
		return ""
	case o.isRunning() && o.pod.Annotations[storageAnnotation] == toBucket &&
		kube.PodIs(o.pod, corev1.PodReady):
		return "the copy of its volume is complete: set the Helm value registry.bucket.copyVolume to false"
	}
	return "it is copying its volume to the bucket. For errors, run " + builtin.Describe
}
