package distribution

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"github.com/shoal-project/shoal/api/v1alpha1"
	volume "github.com/shoal-project/shoal/internal/selection"
)

// This file has shoal distribute --keep. A series is the versions of one model in one namespace that
// have v1alpha1.CheckpointAnnotation. So no version is deleted that was distributed without the flag.

func isCheckpoint(d *v1alpha1.ModelDistribution) bool {
	_, ok := d.CheckpointTime()
	return ok
}

// seriesOf returns the checkpoints of a model, the newest first.
func seriesOf(model v1alpha1.ModelName, all []*v1alpha1.ModelDistribution) []*v1alpha1.ModelDistribution {
	ages := map[*v1alpha1.ModelDistribution]volume.Age{}
	for _, d := range all {
		if at, ok := d.CheckpointTime(); ok && d.Spec.ModelName == model && d.DeletionTimestamp == nil {
			ages[d] = volume.Age{Created: at, Name: d.Name}
		}
	}
	return slices.SortedFunc(maps.Keys(ages), func(a, b *v1alpha1.ModelDistribution) int {
		return volume.NewestFirst(ages[a], ages[b])
	})
}

// nextTime returns the time of a new checkpoint. It comes last even if the clocks of two trainers differ.
func nextTime(series []*v1alpha1.ModelDistribution, now time.Time) time.Time {
	if len(series) > 0 {
		if newest, _ := series[0].CheckpointTime(); !now.After(newest) {
			return newest.Add(time.Millisecond)
		}
	}
	return now
}

// surplus returns the checkpoints that are older than the newest `keep` Ready ones. An upload that
// was stopped thus displaces no checkpoint, and goes when its turn has come. Those that are kept for
// good do not count.
func surplus(series []*v1alpha1.ModelDistribution, keep int) []*v1alpha1.ModelDistribution {
	series = slices.DeleteFunc(series, func(d *v1alpha1.ModelDistribution) bool {
		return d.Spec.DeletionPolicy != v1alpha1.DeletionDelete
	})
	for i, d := range series {
		if d.Status.Phase == v1alpha1.PhaseReady {
			keep--
		}
		if keep == 0 {
			return series[i+1:]
		}
	}
	return nil
}

// whyKept returns why an old checkpoint has to stay, or "".
func whyKept(d *v1alpha1.ModelDistribution) string {
	if d.Status.ObservedGeneration < d.Generation { // after a restore, the status names no cluster
		return "the hub has not processed it yet"
	}
	for _, c := range d.Status.Clusters {
		if c.Unreachable || c.Replica != "" && !c.ClaimUnused {
			return "a Pod uses its claim in the cluster " + c.Name + ", or that cluster has not said otherwise"
		}
	}
	return ""
}

func (r *distribution) series(ctx context.Context) ([]*v1alpha1.ModelDistribution, error) {
	all, _, err := r.list(ctx, selection{namespace: r.is.namespace})
	return seriesOf(r.Object.Spec.ModelName, all), err
}

// markAsCheckpoint adds the annotation that puts the object at the end of its series.
func (r *distribution) markAsCheckpoint(ctx context.Context, annotations map[string]string) error {
	series, err := r.series(ctx)
	annotations[v1alpha1.CheckpointAnnotation] = nextTime(series, time.Now()).UTC().Format(time.RFC3339Nano)
	return err
}

// deleteSurplus deletes old checkpoints. If one changes meanwhile, it looks at all of them again.
func (r *distribution) deleteSurplus(ctx context.Context) error {
	var kept []string
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		series, err := r.series(ctx)
		if err != nil {
			return err
		}
		kept = nil
		for _, d := range surplus(series, r.Keep) {
			if why := whyKept(d); why != "" {
				kept = append(kept, fmt.Sprintf("note: the old checkpoint %s stays, because %s", d.Name, why))
			} else if err := r.deleteCheckpoint(ctx, d); err != nil {
				return err
			}
		}
		return nil
	})
	for _, note := range kept {
		fmt.Fprintln(r.Progress, note)
	}
	if err != nil {
		return fmt.Errorf("it is Ready, but older checkpoints are not deleted: %w", readable(err))
	}
	return nil
}

func (r *distribution) deleteCheckpoint(ctx context.Context, d *v1alpha1.ModelDistribution) error {
	if d.Name == r.is.name { // the command was repeated for an old version, and has printed its claim
		return nil
	}
	unchanged := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &d.UID, ResourceVersion: &d.ResourceVersion}}
	err := r.distributions.Namespace(d.Namespace).Delete(ctx, d.Name, unchanged)
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	fmt.Fprintf(r.Progress, "modeldistribution %s/%s deleted\n", d.Namespace, d.Name)
	return nil
}
