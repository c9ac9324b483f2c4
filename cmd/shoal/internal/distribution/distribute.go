package distribution

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/progress"
)

// distributeManager owns the fields that Distribute sets. With the manager of Apply, it would remove the others.
const distributeManager = "shoal-distribute"

// DistributeOptions are the options of Distribute.
type DistributeOptions struct {
	// Object is the ModelDistribution, with its namespace.
	Object *v1alpha1.ModelDistribution
	// Upload sends the model's files to the built-in registry. It is nil if the hub reads them itself.
	Upload UploadFunc
	// Keep makes the object a checkpoint, and is how many checkpoints of its model stay. 0: it is none.
	Keep int
	// Timeout limits the whole call. 0: no limit.
	Timeout time.Duration
	// Out gets the volume for a Pod, and Progress all other text.
	Out, Progress io.Writer
}

// Distribute creates a ModelDistribution, uploads its files if necessary, and waits until Pods can use the model. If the
// object exists, it continues where an earlier call has stopped.
func (c *Client) Distribute(ctx context.Context, opts DistributeOptions) error {
	if opts.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, opts.Timeout)
		defer cancel()
	}
	r := &distribution{Client: c, DistributeOptions: opts, is: selection{opts.Object.Namespace, opts.Object.Name}}
	err := r.run(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("not Ready after %s: run the command again to continue, or shoal explain %s -n %s", opts.Timeout, r.is.name, r.is.namespace)
	}
	if err != nil {
		return fmt.Errorf("modeldistribution %s/%s: %w", r.is.namespace, r.is.name, err)
	}
	return nil
}

// distribution is one call of Distribute.
type distribution struct {
	*Client
	DistributeOptions
	is       selection
	password string    // of the upload
	created  types.UID // of the object, if this call has created it
	// roomRequests counts the calls of askForRoom.
	roomRequests int
}

func (r *distribution) run(ctx context.Context) error {
	if r.Upload != nil {
		r.password = rand.Text()
	}
	if err := r.createObject(ctx); err != nil {
		return err
	}
	var outdated string
	if r.Upload != nil {
		var err error
		if outdated, err = r.upload(ctx); err != nil {
			return err
		}
	}
	ready, err := r.awaitReady(ctx, outdated)
	if err != nil {
		return err
	}
	if err := r.printVolume(ready); err != nil || r.Keep == 0 {
		return err
	}
	return r.deleteSurplus(ctx)
}

// Manifest returns a ModelDistribution as YAML, without the fields that only the API server sets.
func Manifest(md *v1alpha1.ModelDistribution) ([]byte, error) {
	o, err := withoutStatus(md)
	if err != nil {
		return nil, err
	}
	return yaml.Marshal(o.Object)
}

func withoutStatus(md *v1alpha1.ModelDistribution) (*unstructured.Unstructured, error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(md)
	if err != nil {
		return nil, err
	}
	delete(fields, "status")
	o := &unstructured.Unstructured{Object: fields}
	o.SetGroupVersionKind(v1alpha1.GroupVersion().WithKind("ModelDistribution"))
	return o, nil
}

// createObject creates the object, or corrects one that an earlier call has created and that is not packed. It leaves the
// spec of any other one as it is: that may come from Git.
func (r *distribution) createObject(ctx context.Context) error {
	found, err := r.awaitPredecessor(ctx)
	if err != nil {
		return err
	}
	if found != nil {
		existing, err := decode(found)
		if err != nil {
			return err
		}
		isOurs := slices.ContainsFunc(found.GetManagedFields(), func(f metav1.ManagedFieldsEntry) bool {
			return f.Manager == distributeManager && f.Operation == metav1.ManagedFieldsOperationApply
		})
		if !isOurs || existing.Status.Digest != "" {
			return r.useExisting(ctx, existing)
		}
	}
	o, err := withoutStatus(r.Object)
	if err != nil {
		return err
	}
	annotations := map[string]string{}
	if r.Upload != nil { // from the start, or the hub would take an image that a deleted object has left
		annotations[builtin.UploadAnnotation] = builtin.KeyOf(r.password)
	}
	if r.Keep > 0 {
		if err := r.markAsCheckpoint(ctx, annotations); err != nil {
			return err
		}
	}
	o.SetAnnotations(annotations)
	options := metav1.ApplyOptions{FieldManager: distributeManager, Force: true}
	if o, err = r.distributions.Namespace(r.is.namespace).Apply(ctx, r.is.name, o, options); err != nil {
		return explainRefusal(err)
	}
	result := "configured"
	if found == nil {
		result, r.created = "created", o.GetUID()
	}
	fmt.Fprintf(r.Progress, "modeldistribution %s/%s %s\n", r.is.namespace, r.is.name, result)
	return nil
}

// explainRefusal says what to do if a release without the built-in registry refuses the object.
func explainRefusal(err error) error {
	cause, ok := apierrors.StatusCause(err, metav1.CauseTypeFieldValueRequired)
	if ok && cause.Field == "spec.targets.registries" {
		return errors.New("the cluster runs a release of Shoal without the built-in registry: upgrade it, with its CRDs")
	}
	return readable(err)
}

// awaitPredecessor returns the object with the name, or nil. If that is being deleted, it waits for its end.
func (r *distribution) awaitPredecessor(ctx context.Context) (*unstructured.Unstructured, error) {
	found, err := r.distributions.Namespace(r.is.namespace).Get(ctx, r.is.name, metav1.GetOptions{})
	switch {
	case isNoObject(err):
		return nil, nil //nolint:nilnil // there is none
	case err != nil:
		return nil, readable(err)
	case found.GetDeletionTimestamp() == nil:
		return found, nil
	}
	fmt.Fprintln(r.Progress, "waiting until the deleted ModelDistribution with this name is gone")
	return nil, r.follow(ctx, r.is, func(all []*v1alpha1.ModelDistribution) (bool, error) { return len(all) == 0, nil })
}

// useExisting continues with an object that has the same model.
func (r *distribution) useExisting(ctx context.Context, existing *v1alpha1.ModelDistribution) error {
	has, want := &existing.Spec, &r.Object.Spec
	if has.ModelName != want.ModelName || has.ModelVersion != want.ModelVersion ||
		sources.Identity(&has.ModelSource) != sources.Identity(&want.ModelSource) {
		return fmt.Errorf("it exists with another model (%s:%s from %s) or other patterns: give another --version or --name, or delete it",
			has.ModelName, has.ModelVersion, diagnosis.SourceText(&has.ModelSource))
	}
	fmt.Fprintf(r.Progress, "modeldistribution %s/%s exists, and keeps its spec: change that with kubectl edit\n", r.is.namespace, r.is.name)
	if r.Keep > 0 && !isCheckpoint(existing) {
		fmt.Fprintln(r.Progress, "note: it is no checkpoint, so --keep neither counts nor deletes it")
	}
	added := metav1.ObjectMeta{Labels: r.Object.Labels}
	if r.Upload != nil {
		added.Annotations = map[string]string{builtin.UploadAnnotation: builtin.KeyOf(r.password)}
	} else if len(added.Labels) == 0 {
		return nil
	}
	patch, err := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: added})
	if err != nil {
		return err
	}
	_, err = r.distributions.Namespace(r.is.namespace).Patch(ctx, r.is.name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: distributeManager})
	return readable(err)
}

// awaitReady shows the progress until the object is Ready or has failed. It skips statuses with the key outdated: they
// describe the time before the upload.
func (r *distribution) awaitReady(ctx context.Context, outdated string) (last *v1alpha1.ModelDistribution, err error) {
	lines := &waitLines{out: r.Progress, rewrite: progress.IsTerminal(r.Progress)}
	defer lines.end()
	waiting := &reminder{say: lines.note}
	defer waiting.set("")
	var warned string
	err = r.follow(ctx, r.is, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 {
			return false, errors.New("it was deleted")
		}
		if last = all[0]; last.Status.Upload != nil && last.Status.Upload.Key == outdated {
			return false, nil
		}
		lines.print(last)
		done, err := isSettled(last)
		switch f := diagnosis.Find(last); {
		case err == nil && f.State == diagnosis.StateHeld && f.String() != warned:
			lines.warn(last, f)
			warned = f.String()
		case f.State == diagnosis.StateWaiting && diagnosis.PhaseOf(last) == v1alpha1.PhasePending: // the line shows no progress
			waiting.set(f.String())
		default:
			waiting.set("")
		}
		return done, err
	})
	if err != nil && r.Upload == nil && last != nil && last.Status.Phase == v1alpha1.PhaseFailed && sourceHasFailed(last) {
		err = fmt.Errorf("%w\nThe cluster reads the model, without the token of this machine: give it one with --secret, or add --upload", err)
	}
	return last, err
}

func sourceHasFailed(d *v1alpha1.ModelDistribution) bool {
	c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSourceResolved)
	return c != nil && c.Reason == "SourceFailed"
}

// printVolume prints what a Pod needs.
func (r *distribution) printVolume(d *v1alpha1.ModelDistribution) error {
	for _, text := range d.Status.Warnings {
		fmt.Fprintln(r.Progress, "warning:", text)
	}
	if d.Status.LeftOut != "" {
		fmt.Fprintln(r.Progress, "note:", d.Status.LeftOut)
	}
	if text := diagnosis.NotDurable(d); text != "" {
		fmt.Fprintln(r.Progress, "note:"+text)
	}
	targets := d.Spec.Targets.Clusters
	if targets == nil || cmp.Or(targets.Volume, v1alpha1.VolumeCSI) != v1alpha1.VolumeCSI {
		fmt.Fprintln(r.Progress, "It is Ready. It has no claim, because of its spec.targets.clusters.")
		return nil
	}
	_, err := fmt.Fprintf(r.Out, `# For a Pod in the namespace %s:
volumes:
- name: model
  persistentVolumeClaim:
    claimName: %q
    readOnly: true
`, d.Namespace, d.Name)
	return err
}
