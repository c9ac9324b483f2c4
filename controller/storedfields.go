package controller

import (
	"context"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Stored objects may have the first names of four fields (api/v1alpha1/storedfields.go). This file
// resolves them wherever an object enters the controller, so all loops read only today's fields.

// resolveFields copies the fields with earlier names into today's. It ignores other kinds.
func resolveFields(o runtime.Object) {
	switch o := o.(type) {
	case *v1alpha1.ModelDistribution:
		o.Spec.ResolveAliases()
	case *v1alpha1.ModelDistributionList:
		for i := range o.Items {
			o.Items[i].Spec.ResolveAliases()
		}
	case *shoalv1alpha1.ModelReplica:
		o.Spec.PreloadConfig.ResolveAliases()
	case *shoalv1alpha1.ModelReplicaList:
		for i := range o.Items {
			o.Items[i].Spec.PreloadConfig.ResolveAliases()
		}
	}
}

// newResolvingManager returns a manager that calls resolveFields for what its cache keeps, for
// what it reads from the API server, and for the answers to patches.
func newResolvingManager(config *rest.Config, options ctrl.Options) (ctrl.Manager, error) {
	options.Cache.DefaultTransform = func(item any) (any, error) {
		if o, ok := item.(runtime.Object); ok {
			resolveFields(o)
		}
		return item, nil
	}
	mgr, err := ctrl.NewManager(config, options)
	if err != nil {
		return nil, err
	}
	return resolvingManager{mgr}, nil
}

type resolvingManager struct{ ctrl.Manager }

func (m resolvingManager) GetClient() client.Client {
	return resolvingClient{m.Manager.GetClient()}
}

func (m resolvingManager) GetAPIReader() client.Reader {
	return resolvingReader{m.Manager.GetAPIReader()}
}

type resolvingClient struct{ client.Client }

func (c resolvingClient) Patch(
	ctx context.Context, o client.Object, patch client.Patch, how ...client.PatchOption,
) error {
	defer resolveFields(o)
	return c.Client.Patch(ctx, o, patch, how...)
}

type resolvingReader struct{ client.Reader }

func (r resolvingReader) Get(
	ctx context.Context, key client.ObjectKey, o client.Object, how ...client.GetOption,
) error {
	defer resolveFields(o)
	return r.Reader.Get(ctx, key, o, how...)
}

func (r resolvingReader) List(
	ctx context.Context, list client.ObjectList, how ...client.ListOption,
) error {
	defer resolveFields(list)
	return r.Reader.List(ctx, list, how...)
}
