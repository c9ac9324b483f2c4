//go:build linux

package main

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/shoal-project/shoal/cmd/shoal/internal/modelmetrics"
	"github.com/shoal-project/shoal/cmd/shoal/internal/nodeview"
	"github.com/shoal-project/shoal/tracker/client"
)

// showOwnNodes lets people see the nodes of this cluster.
func (f *controllerFlags) showOwnNodes(mgr ctrl.Manager, track *client.Client) {
	f.nodes.Own = nodeview.FromTracker(track)
	f.nodes.Runtime = func(ctx context.Context, name string) string {
		var node corev1.Node
		_ = mgr.GetClient().Get(ctx, types.NamespacedName{Name: name}, &node) // without the runtime, all problems are shown
		return node.Status.NodeInfo.ContainerRuntimeVersion
	}
}

// addModelMetrics serves the state of each model once this controller is the active one, so that no model counts twice.
func (f *controllerFlags) addModelMetrics(mgr ctrl.Manager) error {
	return mgr.Add(manager.RunnableFunc(func(context.Context) error {
		return f.Metrics.Register(modelmetrics.New(mgr.GetClient()))
	}))
}
