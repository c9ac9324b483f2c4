//go:build linux

package main

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/controller"
	"github.com/shoal-project/shoal/controller/scheduling"
)

// runStandby runs only the admission of the annotation shoal.dev/use.
func (f *controllerFlags) runStandby(ctx context.Context, config *rest.Config) error {
	policy, err := f.byName.policy()
	if err != nil {
		return err
	}
	l, err := f.Bind(ctx, "webhook", f.steering.listen)
	if err != nil {
		return err
	}
	var registered atomic.Bool
	cfg := controller.StandbyConfig{
		REST: config, Cluster: f.cluster, ByName: policy, Roles: f.roles, Registered: func() { registered.Store(true) },
		Webhook: scheduling.WebhookConfig{
			Listener: l, Namespace: f.namespace, Log: f.Log,
			NoSteering: !f.steering.enabled, KeepSpreading: f.steering.keepSpreading,
		},
	}
	ready := func() error {
		if !registered.Load() {
			return errors.New("the API server does not have the webhook's certificate yet")
		}
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return controller.RunStandby(ctx, cfg) })
	group.Go(func() error { return f.ServeAdmin(ctx, ready) })
	return group.Wait()
}
