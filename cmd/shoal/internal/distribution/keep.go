package distribution

import (
	"context"
	"errors"
	"fmt"
	"io"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

const staysAnyway = "is from no annotation and no checkpoint, so it stays until you delete it"

// KeepForGood exempts models that Pods have named from being freed and from the limits, and waits until they
// are Ready. It exempts checkpoints from shoal distribute --keep. what is as for Find.
func (c *Client) KeepForGood(ctx context.Context, what string, out, progress io.Writer) error {
	return c.forEach(ctx, what, out, func(d *v1alpha1.ModelDistribution) (string, error) {
		kept := "is kept for good. To go back, run: shoal keep --undo -n " + d.Namespace + " " + d.Name
		switch {
		case isCheckpoint(d):
			return kept, c.setDeletionPolicy(ctx, d, v1alpha1.DeletionRetain)
		case !modeluse.IsGenerated(d):
			return staysAnyway, nil
		}
		return kept, c.keepAnnotated(ctx, d, &waitLines{out: progress})
	})
}

// UndoKeep lets Shoal free these models again.
func (c *Client) UndoKeep(ctx context.Context, what string, out io.Writer) error {
	return c.forEach(ctx, what, out, func(d *v1alpha1.ModelDistribution) (string, error) {
		const managed = "counts against the limits, and may be freed when no Pod uses it"
		switch {
		case isCheckpoint(d):
			return "is deleted when --keep finds enough newer checkpoints", c.setDeletionPolicy(ctx, d, v1alpha1.DeletionDelete)
		case !modeluse.IsGenerated(d):
			return staysAnyway, nil
		case modeluse.IsManaged(d):
			return managed, nil
		}
		// It gets the room that it has. Without a limit, a refresh could take any.
		return managed, c.mergeInto(ctx, d, fmt.Sprintf(`{"metadata":{"labels":{%q:%q}},"spec":{"maxBytes":%d}}`,
			modeluse.ManagedLabel, modeluse.ManagedMark(d.Namespace, d.Name), d.Status.Bytes))
	})
}

func (c *Client) setDeletionPolicy(ctx context.Context, d *v1alpha1.ModelDistribution, policy v1alpha1.DeletionPolicy) error {
	return c.mergeInto(ctx, d, fmt.Sprintf(`{"spec":{"deletionPolicy":%q}}`, policy))
}

// forEach calls change for each model that a user means, and prints its result. One failure does not stop the others.
func (c *Client) forEach(
	ctx context.Context, what string, out io.Writer, change func(*v1alpha1.ModelDistribution) (result string, err error),
) error {
	all, failed := c.Find(ctx, what)
	for _, d := range all {
		if result, err := change(d); err != nil {
			failed = errors.Join(failed, fmt.Errorf("modeldistribution %s/%s: %w", d.Namespace, d.Name, err))
		} else {
			fmt.Fprintln(out, d.Name, result)
		}
	}
	return failed
}

func (c *Client) keepAnnotated(ctx context.Context, d *v1alpha1.ModelDistribution, lines *waitLines) error {
	// A change of the spec would interrupt the first packing, or a draft. And a model that fails must stay Shoal's: it
	// then gets the Secret of the next Pod, or is deleted. One that waits for the limits needs this command to go on.
	err := c.await(ctx, d, lines, func(now *v1alpha1.ModelDistribution) (bool, error) {
		if now.DeletionTimestamp == nil && (now.Status.Digest != "" || now.Status.NeededBytes > 0) {
			return true, nil
		}
		return isSettled(now)
	})
	if err != nil {
		return err
	}
	// With its old spec.maxBytes, it could be neither refreshed to a larger commit nor packed again.
	err = c.mergeInto(ctx, d, fmt.Sprintf(`{"metadata":{"labels":{%q:null},"annotations":{%q:null,%q:null}},"spec":{"maxBytes":null}}`,
		modeluse.ManagedLabel, modeluse.UnusedAnnotation, v1alpha1.IdleAnnotation))
	if err != nil {
		return err
	}
	if err := c.await(ctx, d, lines, isSettled); err != nil {
		return fmt.Errorf("it is kept, but not Ready: %w", err)
	}
	return nil
}

// await shows the progress of d until isDone says so.
func (c *Client) await(
	ctx context.Context, d *v1alpha1.ModelDistribution, lines *waitLines, isDone func(*v1alpha1.ModelDistribution) (bool, error),
) error {
	waiting := &reminder{say: func(text string) { lines.note("waiting: " + text) }}
	defer waiting.set("")
	return c.follow(ctx, selection{d.Namespace, d.Name}, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 {
			return false, errors.New("it was deleted")
		}
		done, err := isDone(all[0])
		if !done {
			lines.print(all[0])
			waiting.set(diagnosis.Find(all[0]).String())
		}
		return done, err
	})
}

// mergeInto patches d. It fails if that has come too late.
func (c *Client) mergeInto(ctx context.Context, d *v1alpha1.ModelDistribution, patch string) error {
	patched, err := c.distributions.Namespace(d.Namespace).Patch(ctx, d.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	if err == nil && patched.GetDeletionTimestamp() != nil {
		return errors.New("it is being deleted")
	}
	return readable(err)
}
