package distribution

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// fieldManager owns the fields that this package sets by server-side apply.
const fieldManager = "shoal"

// ApplyOptions are the options of Apply.
type ApplyOptions struct {
	File     string    // with ModelDistributions; "-" is Stdin
	Stdin    io.Reader // for File "-"
	Out      io.Writer // for the results
	Progress io.Writer // for warnings, and for progress output if Wait is set

	DryRun  bool          // let the API server check the file, but change nothing
	Force   bool          // overwrite fields that others have set to other values
	Wait    bool          // wait until all are Ready, or one has failed
	Timeout time.Duration // of Wait; 0: no limit
	JSON    bool          // print one JSON object instead of lines
}

// applied is the result for one document.
type applied struct {
	Namespace string         `json:"namespace"`
	Name      string         `json:"name"`
	Result    string         `json:"result"`          // created, configured or unchanged
	Phase     v1alpha1.Phase `json:"phase,omitempty"` // after Wait
}

// Apply creates or changes the ModelDistributions of a file. If one of them fails, the others are still applied.
func (c *Client) Apply(ctx context.Context, opts ApplyOptions) error {
	objects, err := c.readFile(opts.Stdin, opts.File)
	if err != nil {
		return err
	}
	done := []*applied{}
	var errs []error
	for _, o := range objects {
		before, after, err := c.send(ctx, o, opts.Force, opts.DryRun)
		if err != nil {
			errs = append(errs, fmt.Errorf("modeldistribution %s/%s: %w", o.GetNamespace(), o.GetName(), readable(err)))
			continue
		}
		if after.GetDeletionTimestamp() != nil {
			errs = append(errs, fmt.Errorf("modeldistribution %[1]s/%[2]s is being deleted, and the change goes with it: "+
				"run kubectl wait --for=delete mdist/%[2]s -n %[1]s, and apply it again", o.GetNamespace(), o.GetName()))
			continue
		}
		for _, advice := range deprecatedFields(o) {
			fmt.Fprintf(cmp.Or(opts.Progress, io.Discard), "warning: modeldistribution %s/%s: %s\n", o.GetNamespace(), o.GetName(), advice)
		}
		a := &applied{Namespace: o.GetNamespace(), Name: o.GetName(), Result: compare(before, after)}
		done = append(done, a)
		if !opts.JSON {
			dry := ""
			if opts.DryRun {
				dry = " (dry run)"
			}
			fmt.Fprintf(opts.Out, "modeldistribution %s/%s %s%s\n", a.Namespace, a.Name, a.Result, dry)
		}
	}
	if opts.Wait {
		errs = append(errs, c.waitForAll(ctx, done, opts.Timeout, opts.Progress))
	}
	if opts.JSON {
		errs = append(errs, json.NewEncoder(opts.Out).Encode(map[string]any{"applied": done, "dry_run": opts.DryRun}))
	}
	return errors.Join(errs...)
}

// send applies o on the API server. It returns the object as it was before and after the change. If the object is new,
// before is nil. Errors are those of the API server.
func (c *Client) send(ctx context.Context, o *unstructured.Unstructured, force, dryRun bool) (before, after *unstructured.Unstructured, err error) {
	objects := c.distributions.Namespace(o.GetNamespace())
	before, err = objects.Get(ctx, o.GetName(), metav1.GetOptions{})
	if isNoObject(err) {
		before = nil
	} else if err != nil {
		return nil, nil, err
	}
	raw, err := o.MarshalJSON()
	if err != nil {
		return nil, nil, err
	}
	options := metav1.PatchOptions{FieldManager: fieldManager, FieldValidation: metav1.FieldValidationStrict}
	if force {
		options.Force = new(true)
	}
	if dryRun {
		options.DryRun = []string{metav1.DryRunAll}
	}
	after, err = objects.Patch(ctx, o.GetName(), types.ApplyPatchType, raw, options)
	return before, after, err
}

// compare returns what an apply did to an object: created, configured or unchanged.
func compare(before, after *unstructured.Unstructured) string {
	switch {
	case before == nil:
		return "created"
	case equality.Semantic.DeepEqual(withoutVolatile(before), withoutVolatile(after)):
		return "unchanged"
	}
	return "configured"
}

// withoutVolatile returns the content of o without the fields that change although nobody has changed the spec.
func withoutVolatile(o *unstructured.Unstructured) map[string]any {
	o = o.DeepCopy()
	delete(o.Object, "status")
	for _, field := range []string{"managedFields", "resourceVersion", "generation"} {
		unstructured.RemoveNestedField(o.Object, "metadata", field)
	}
	return o.Object
}
