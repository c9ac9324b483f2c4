package distribution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
)

// This file lists and deletes the images in the built-in registry that have outlasted their ModelDistributions.

// retainedIn returns the retained images of a namespace, or of all if it is "", sorted by name.
// A cluster without the built-in registry has none, and neither has a user whose role does not show them.
func (c *Client) retainedIn(ctx context.Context, namespace string) (all []shoalv1alpha1.RetainedImage, _ error) {
	found, err := c.retained.Namespace(namespace).List(ctx, metav1.ListOptions{})
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return nil, nil
	} else if err != nil {
		return nil, readable(err)
	}
	for i := range found.Items {
		image, err := decodeRetained(&found.Items[i])
		if err != nil {
			return nil, err
		}
		all = append(all, image)
	}
	slices.SortFunc(all, func(a, b shoalv1alpha1.RetainedImage) int {
		return strings.Compare(a.Spec.Image.Name, b.Spec.Image.Name)
	})
	return all, nil
}

func decodeRetained(o *unstructured.Unstructured) (image shoalv1alpha1.RetainedImage, _ error) {
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &image); err != nil {
		return image, fmt.Errorf("retainedimage %s/%s: %w", o.GetNamespace(), o.GetName(), err)
	}
	image.ManagedFields = nil
	return image, nil
}

// retainedText returns the table of retained images, or "" if there are none.
func retainedText(all []shoalv1alpha1.RetainedImage, now time.Time) string {
	if len(all) == 0 {
		return ""
	}
	const longestState = 160
	rows := [][]string{{"IMAGE", "SIZE", "AGE", "STATE"}}
	for _, image := range all {
		stored := image.Spec.Image
		state := conditions.Truncate(retainedState(image), longestState)
		rows = append(rows, []string{stored.Name, words.Bytes(stored.Bytes), ageText(stored.Since, now), state})
	}
	return "\nThe built-in registry retains these images of deleted models. To delete one, run: shoal delete-image IMAGE\n" + words.Table(rows)
}

func retainedState(image shoalv1alpha1.RetainedImage) string {
	switch {
	case image.Spec.Delete:
		return "being deleted" + diagnosis.Prefixed(": ", image.Status.WaitsFor)
	case image.Status.LastCopy != "":
		return "kept as a last copy: " + image.Status.LastCopy
	}
	return "goes when its room is needed"
}

// DeleteImage deletes a retained image, and waits until the hub has done that. name is
// NAMESPACE/modelName:modelVersion, or without the namespace one of the client's.
func (c *Client) DeleteImage(ctx context.Context, name string, out, progress io.Writer) error {
	if name = strings.TrimPrefix(name, builtin.Host+"/"); !strings.Contains(name, "/") {
		name = c.namespace + "/" + name
	}
	switch namespace := registries.RetainedNamespace(name); {
	case namespace == "" || !strings.Contains(name, ":"):
		return fmt.Errorf("%q is no image: give NAMESPACE/MODEL:VERSION, as shoal status lists it", name)
	case c.fixed && namespace != c.namespace:
		return fmt.Errorf("%s is not in the namespace %s: leave out --namespace", name, c.namespace)
	}
	if err := c.checkNoOwner(ctx, name); err != nil {
		return err
	}
	object, err := c.requestDeletion(ctx, name)
	if err != nil {
		return err
	}
	if err := c.awaitDeletion(ctx, object, progress); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "image %s deleted\n", name)
	return err
}

// checkNoOwner returns an error if a ModelDistribution has the image with a name.
func (c *Client) checkNoOwner(ctx context.Context, name string) error {
	all, _, err := c.list(ctx, selection{namespace: registries.RetainedNamespace(name)})
	for _, d := range all {
		if d.Status.BuiltInImage == builtin.Host+"/"+name && d.Status.Digest != "" && d.DeletionTimestamp == nil {
			return fmt.Errorf("the ModelDistribution %s/%s has the image %s: delete that first", d.Namespace, d.Name, name)
		}
	}
	return err
}

// requestDeletion sets spec.delete. The object is in Shoal's namespace if that of the image is gone.
func (c *Client) requestDeletion(ctx context.Context, name string) (*unstructured.Unstructured, error) {
	request := func(namespace string) (*unstructured.Unstructured, error) {
		patch := []byte(`{"spec":{"delete":true}}`)
		return c.retained.Namespace(namespace).Patch(ctx, registries.RetainedObjectName(name), types.MergePatchType, patch, metav1.PatchOptions{})
	}
	object, err := request(registries.RetainedNamespace(name))
	if apierrors.IsNotFound(err) {
		if object, err = request(c.shoalNamespace()); apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
			return nil, fmt.Errorf("there is no retained image %s: shoal status --all-namespaces lists them", name)
		}
	}
	if err != nil {
		return nil, readable(err)
	}
	return object, nil
}

// awaitDeletion watches the object, because the hub deletes it right after its answer.
func (c *Client) awaitDeletion(ctx context.Context, object *unstructured.Unstructured, progress io.Writer) error {
	const silent = "the hub has not answered yet: check that Shoal's controller and registry run"
	waiting := &reminder{say: func(text string) { fmt.Fprintln(progress, "waiting:", text) }}
	defer waiting.set("")
	isDone := func(event watch.Event) (bool, error) {
		now, ok := event.Object.(*unstructured.Unstructured)
		if !ok {
			return false, readable(apierrors.FromObject(event.Object))
		}
		image, err := decodeRetained(now)
		switch {
		case err != nil || image.Status.Deleted:
			return true, err
		case event.Type == watch.Deleted || !image.Spec.Delete:
			return false, errors.New("the request was withdrawn or lost, or the image is used again: see shoal status")
		}
		waiting.set(cmp.Or(image.Status.WaitsFor, silent))
		return false, nil
	}
	if done, err := isDone(watch.Event{Object: object}); done || err != nil {
		return err
	}
	changes := &cache.ListWatch{WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
		options.FieldSelector = "metadata.name=" + object.GetName()
		return c.retained.Namespace(object.GetNamespace()).Watch(ctx, options)
	}}
	_, err := watchtools.Until(ctx, object.GetResourceVersion(), changes, isDone)
	return cmp.Or(ctx.Err(), err)
}
