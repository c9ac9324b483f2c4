package scheduling

import (
	"context"
	"errors"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// standbyEntry is the entry of the chart's configuration that calls the standby. All others call the controller.
	standbyEntry = "standby.shoal.dev"
	// leaveTime is how long a standby answers after it was told to end. Its Service still sends requests for a moment.
	leaveTime = 5 * time.Second
)

// RunStandby serves the webhook for the Pods that the controller has not admitted, until ctx ends. It steers only the
// Pods that cfg.Admitter changes, and ignores cfg.Strong: no controller would remove a scheduling gate.
//
// It has no cache, so apiServer should read directly. registered is called once the API server trusts its certificate.
func RunStandby(ctx context.Context, apiServer client.Client, cfg WebhookConfig, registered func()) error {
	cfg.Strong = false
	w := &Webhook{cfg: cfg, client: apiServer, standby: true}
	server, err := w.newServer()
	if err != nil {
		return err
	}
	server.SetKeepAlivesEnabled(false) // the API server would keep using a connection to a Pod that has left its Service
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return server.Serve(w.identity.listen(cfg.Listener)) })
	group.Go(func() error {
		for ; ctx.Err() == nil; _ = retry.Sleep(ctx, probeRetry) {
			if err := w.register(ctx, apiServer); err != nil {
				cfg.Log.Warn("the webhook is not registered", "error", err)
			} else {
				registered()
			}
		}
		_ = retry.Sleep(context.WithoutCancel(ctx), leaveTime) // it cannot fail
		return server.Shutdown(context.WithoutCancel(ctx))
	})
	if err := group.Wait(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
