//go:build linux

package components

import (
	"context"
	"errors"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/controller/scheduling"
)

// steeringFlags say how a member steers Pods to the nodes that have their models.
type steeringFlags struct {
	enabled, placeholders bool
	listen                string
	strong, keepSpreading bool
}

func (f *steeringFlags) register(fl *pflag.FlagSet) {
	fl.BoolVar(&f.enabled, "steer-pods", false, "with --tracker: write on the claims of a model which nodes have it. With the chart's policies or --webhook, new Pods prefer these nodes")
	fl.BoolVar(&f.placeholders, "placeholders", false, "with --steer-pods: ask autoscalers for a node for each Pod that requires its model and fits nowhere, with Pods from the PodTemplate shoal-placeholder")
	fl.StringVar(&f.listen, "webhook", "", "with --steer-pods, --by-name-namespaces or --cache-namespaces: IP:PORT of the webhook that changes new Pods in place of the chart's policies")
	fl.BoolVar(&f.strong, "nominate", false, "with --webhook: also nominate a node for each new Pod, for clusters in which the scheduler scores only a sample")
	fl.BoolVar(&f.keepSpreading, "keep-spreading", false, "with --webhook: leave the scheduler's default spreading on for Pods that prefer nodes")
}

// apply checks the flags, opens the port of the webhook, and completes cfg.
func (f *steeringFlags) apply(ctx context.Context, d *daemon.Daemon, cfg *member.Config, annotations bool) error {
	cfg.PreferNodes, cfg.Placeholders = f.enabled, f.placeholders
	switch {
	case f.placeholders && !f.enabled:
		return errors.New("--placeholders needs --steer-pods")
	case f.listen == "" && (f.strong || f.keepSpreading):
		return errors.New("--nominate and --keep-spreading need --webhook")
	case f.listen == "":
		return nil
	case !f.enabled && (!annotations || f.strong):
		return errors.New("--webhook needs --steer-pods")
	}
	l, err := d.Bind(ctx, "webhook", f.listen)
	cfg.Webhook = &scheduling.WebhookConfig{Listener: l, Strong: f.strong, KeepSpreading: f.keepSpreading}
	return err
}
