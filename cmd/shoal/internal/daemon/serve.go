package daemon

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/httpserver"
	"github.com/shoal-project/shoal/internal/certs"
)

// drainTime is how long current requests can take after SIGTERM.
const drainTime = 10 * time.Second

// Bind listens on addr and logs the address. what is the purpose of the address in errors and in the log, such as
// "tracker" or "swarm". Tests and the demo use that name to find the address in the log.
func (d *Daemon) Bind(ctx context.Context, what, addr string) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	d.Log.Info("listening", "what", what, "addr", l.Addr().String())
	return l, nil
}

// Serve answers requests on l until ctx ends. In-flight requests then have up to drainTime to finish.
func (d *Daemon) Serve(ctx context.Context, l net.Listener, tlsConfig *tls.Config, h http.Handler) error {
	return httpserver.Serve(ctx, l, httpserver.Config{Handler: certs.RefuseExpired(h), TLS: tlsConfig, Logger: d.Log}, drainTime)
}

// ServeAdmin serves metrics, status and health on --admin, and metrics on --metrics, until ctx ends. ready returns why the
// daemon is not ready; it may be nil.
func (d *Daemon) ServeAdmin(ctx context.Context, ready func() error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.serveAdmin(ctx, ready) })
	group.Go(func() error { return d.serveMetrics(ctx) })
	return group.Wait()
}

// bindInterval is how often the daemon tries the port of --metrics while another program has it.
const bindInterval = 5 * time.Second

// serveMetrics waits for a port that is taken. Peers share the ports of their nodes, and Pods must get their models
// whether or not monitoring works.
func (d *Daemon) serveMetrics(ctx context.Context) error {
	if d.metrics == "" {
		return nil
	}
	l, err := d.Bind(ctx, "metrics", d.metrics)
	if errors.Is(err, syscall.EADDRINUSE) {
		d.Log.Error("another program has the port of --metrics: end it, or choose another port", "error", err)
	}
	for errors.Is(err, syscall.EADDRINUSE) {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(bindInterval):
		}
		l, err = d.Bind(ctx, "metrics", d.metrics)
	}
	if err != nil {
		return err
	}
	// Everybody in the network can call it, so the memory of concurrent answers is limited.
	return d.Serve(ctx, l, nil, d.metricsRoute(promhttp.HandlerOpts{MaxRequestsInFlight: 8}))
}

// metricsRoute returns a mux with nothing but /metrics.
func (d *Daemon) metricsRoute(opts promhttp.HandlerOpts) *http.ServeMux {
	gatherer := d.Gatherer
	if gatherer == nil {
		gatherer = d.Metrics
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(gatherer, opts))
	return mux
}

func (d *Daemon) serveAdmin(ctx context.Context, ready func() error) error {
	if d.admin == "" {
		return nil
	}
	l, err := d.Bind(ctx, "admin", d.admin)
	if err != nil {
		return err
	}
	return d.Serve(ctx, l, nil, d.adminHandler(ready))
}

func (d *Daemon) adminHandler(ready func() error) http.Handler {
	mux := d.metricsRoute(promhttp.HandlerOpts{})
	if d.pprof {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	if d.Status != nil {
		mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(d.Status()) // fails only if the client is gone
		})
	}
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if ready != nil {
			if err := ready(); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		fmt.Fprintln(w, "ready")
	})
	return mux
}

// RunWithServer runs server until ctx ends, and component until the server has ended. So the server can finish its
// requests while the component that answers them still works. An error of either ends both.
func RunWithServer(ctx context.Context, component, server func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	componentCtx, stopComponent := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	group.Go(func() error {
		defer stop()
		return component(componentCtx)
	})
	err := server(ctx)
	stopComponent()
	return errors.Join(err, group.Wait())
}
