// Package distribution implements the client-side operations on ModelDistributions: apply, plan, status, explain and
// distribute.
// The commands of the same names in cmd/shoal call it.
//
// It talks only to the API server of the hub, with the kubeconfig of the user. Plan also asks the source and the registries
// of a ModelDistribution, and prints their answers. The other functions use only the spec and the status of the
// ModelDistribution:
//
//	Status   prints them as tables, and asks the controller for their Pods and nodes
//	Explain  finds the one reason why the ModelDistribution is not Ready
//	Describe returns the same for the web page and for metrics
//	Apply    writes the spec; with Wait, it follows the status until Explain finds no reason to wait any longer
//
// Distribute also uploads files to the built-in registry, from outside through a tunnel of the API server.
// Sign runs cosign on the image of a model, also there. Refresh moves a model that Pods name to a new commit.
// DeleteImage deletes an image that has outlasted its ModelDistribution, and Status lists these.
// Find resolves what users write for a model. StatusOfNodes and StatusOfNode show what nodes have.
// Explain also asks the controller for mirrors and nodes, to name the slowest stage of a transfer.
// ExplainPod reads a Pod and its Events, in a hub or a member.
// Status and Explain also read claims, because a namespace can have a model whose ModelDistribution is elsewhere.
package distribution

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Client reads and writes the ModelDistributions of a hub.
type Client struct {
	// ShoalNamespace has the controller that Status and Explain ask for mirrors and nodes, and the retained images of deleted
	// namespaces. "" means shoal-system.
	ShoalNamespace string

	config        *rest.Config
	api           rest.Interface
	distributions dynamic.NamespaceableResourceInterface
	retained      dynamic.NamespaceableResourceInterface
	// namespace is where objects without a namespace belong. If fixed is true, objects of other namespaces are an error,
	// because the user has given --namespace.
	namespace string
	fixed     bool
}

// NewClient returns a Client without connecting to the hub. Objects without a namespace belong to namespace. If fixed is
// true, objects of other namespaces are an error.
func NewClient(config *rest.Config, namespace string, fixed bool) (*Client, error) {
	api, err := rest.UnversionedRESTClientFor(dynamic.ConfigFor(config))
	if err != nil {
		return nil, err
	}
	client := dynamic.New(api)
	return &Client{
		config:        config,
		api:           api,
		distributions: client.Resource(v1alpha1.GroupVersion().WithResource("modeldistributions")),
		retained:      client.Resource(shoalv1alpha1.GroupVersion().WithResource("retainedimages")),
		namespace:     namespace, fixed: fixed,
	}, nil
}

// selection selects ModelDistributions. Without a name, it selects all of the namespace; without a namespace, those of all
// namespaces.
type selection struct{ namespace, name string }

func (s selection) options() metav1.ListOptions {
	var o metav1.ListOptions
	if s.name != "" {
		o.FieldSelector = fields.OneTermEqualSelector("metadata.name", s.name).String()
	}
	return o
}

// get returns one ModelDistribution.
func (c *Client) get(ctx context.Context, s selection) (*v1alpha1.ModelDistribution, error) {
	o, err := c.distributions.Namespace(s.namespace).Get(ctx, s.name, metav1.GetOptions{})
	if isNoObject(err) {
		return nil, fmt.Errorf("%w %s in namespace %s", errNoObject, s.name, s.namespace)
	}
	if err != nil {
		return nil, readable(err)
	}
	return decode(o)
}

// All returns the ModelDistributions of all namespaces.
func (c *Client) All(ctx context.Context) ([]*v1alpha1.ModelDistribution, error) {
	all, _, err := c.list(ctx, selection{})
	return all, err
}

// list returns the selected ModelDistributions, sorted by namespace and name. A watch can continue from version.
func (c *Client) list(ctx context.Context, s selection) (all []*v1alpha1.ModelDistribution, version string, err error) {
	all, version, err = c.readList(ctx, s)
	return all, version, readable(err)
}

// readList is list with the API server's own error. It decodes the answer itself: the dynamic client
// needs a second for 2,000 objects.
func (c *Client) readList(ctx context.Context, s selection) (all []*v1alpha1.ModelDistribution, version string, err error) {
	answer := c.api.Get().AbsPath("/apis", v1alpha1.GroupVersion().String()).
		NamespaceIfScoped(s.namespace, s.namespace != "").Resource("modeldistributions").
		Param("fieldSelector", s.options().FieldSelector).SetHeader("Accept", "application/json").Do(ctx)
	if err := answer.Error(); err != nil {
		return nil, "", err
	}
	raw, _ := answer.Raw() // it has the same error
	var found v1alpha1.ModelDistributionList
	if err := json.Unmarshal(raw, &found); err != nil {
		return nil, "", fmt.Errorf("the list of ModelDistributions: %w", err)
	}
	for i := range found.Items {
		all = append(all, tidy(&found.Items[i]))
	}
	slices.SortFunc(all, byName)
	return all, found.ResourceVersion, nil
}

// follow calls show with the selected ModelDistributions, at once and after each change, until show is done or fails.
// It returns an error if ctx ends first. It reconnects when the connection breaks.
func (c *Client) follow(ctx context.Context, s selection, show func([]*v1alpha1.ModelDistribution) (done bool, err error)) error {
	for {
		all, version, err := c.list(ctx, s)
		if err != nil {
			return err
		}
		if done, err := show(all); done || err != nil {
			return err
		}
		if done, err := c.watch(ctx, s, all, version, show); done || err != nil {
			return err
		}
	}
}

// watch continues after a list: all has the ModelDistributions at the resource version of the list. It calls show after
// each later change. If the API server no longer knows these changes, watch returns false without an error, and the
// caller has to list again.
func (c *Client) watch(ctx context.Context, s selection, all []*v1alpha1.ModelDistribution, version string,
	show func([]*v1alpha1.ModelDistribution) (bool, error),
) (done bool, err error) {
	ctx = logr.NewContext(ctx, logr.Discard()) // the watcher would log errors that it recovers from
	watcher, err := watchtools.NewRetryWatcherWithContext(ctx, version, &cache.ListWatch{
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.FieldSelector = s.options().FieldSelector
			return c.distributions.Namespace(s.namespace).Watch(ctx, o)
		},
	})
	if err != nil {
		return false, err
	}
	defer func() {
		watcher.Stop()
		<-watcher.Done()
	}()
	known := map[selection]*v1alpha1.ModelDistribution{}
	for _, d := range all {
		known[selection{d.Namespace, d.Name}] = d
	}
	for event := range watcher.ResultChan() {
		o, ok := event.Object.(*unstructured.Unstructured)
		if !ok {
			if err := apierrors.FromObject(event.Object); !apierrors.IsGone(err) && !apierrors.IsResourceExpired(err) {
				return false, readable(err) // without the permission to watch, the caller would list in an endless loop
			}
			return false, nil
		}
		d, err := decode(o)
		if err != nil {
			return false, err
		}
		if event.Type == watch.Deleted {
			delete(known, selection{d.Namespace, d.Name})
		} else {
			known[selection{d.Namespace, d.Name}] = d
		}
		if done, err := show(slices.SortedFunc(maps.Values(known), byName)); done || err != nil {
			return done, err
		}
	}
	return false, ctx.Err()
}

func byName(a, b *v1alpha1.ModelDistribution) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// decode converts o, and tidies it.
func decode(o *unstructured.Unstructured) (*v1alpha1.ModelDistribution, error) {
	var d v1alpha1.ModelDistribution
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &d); err != nil {
		return nil, fmt.Errorf("modeldistribution %s/%s: %w", o.GetNamespace(), o.GetName(), err)
	}
	return tidy(&d), nil
}

// tidy resolves earlier names of fields, and drops the managed fields, which nobody wants to see.
func tidy(d *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
	d.ManagedFields = nil
	d.Spec.ResolveAliases()
	return d
}

// Get returns a ModelDistribution of the client's namespace.
func (c *Client) Get(ctx context.Context, name string) (*v1alpha1.ModelDistribution, error) {
	return c.get(ctx, selection{c.namespace, name})
}

// Visible returns the ModelDistributions of all namespaces. If the user has named a namespace, or may not list all, it
// returns those of one namespace, and its name. The name is also returned with an error.
func (c *Client) Visible(ctx context.Context) (all []*v1alpha1.ModelDistribution, namespace string, err error) {
	if !c.fixed {
		if all, _, err = c.readList(ctx, selection{}); !apierrors.IsForbidden(err) {
			return all, "", readable(err)
		}
	}
	all, _, err = c.list(ctx, selection{namespace: c.namespace})
	return all, c.namespace, err
}
