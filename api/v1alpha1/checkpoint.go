package v1alpha1

import "time"

// CheckpointAnnotation marks a ModelDistribution of shoal distribute --keep. With DeletionDelete, that
// command deletes it once its model has enough newer versions. The value is its time in RFC 3339.
// Unlike creationTimestamp, that has fractions of a second, and outlasts a restore from a backup.
const CheckpointAnnotation = "shoal.dev/checkpoint"

// CheckpointTime returns the time in CheckpointAnnotation. ok is false if there is no valid one.
func (d *ModelDistribution) CheckpointTime() (at time.Time, ok bool) {
	at, err := time.Parse(time.RFC3339, d.Annotations[CheckpointAnnotation])
	return at, err == nil
}
