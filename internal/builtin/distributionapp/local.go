package distributionapp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/distribution/distribution/v3/registry/handlers"
)

// This file runs a real OCI registry (distribution v3) inside this process, for the demo and for
// tests. Its uplink can be limited, to simulate a registry in another region.

// LocalConfig configures a registry. The zero value keeps everything in memory, and serves plain HTTP on a free port of
// 127.0.0.1.
type LocalConfig struct {
	// Dir is the folder for the content. It is created if necessary. Empty means memory.
	Dir string
	// Listener accepts the connections. Run closes it. nil means a free port of 127.0.0.1.
	Listener net.Listener
	// TLS is nil for plain HTTP.
	TLS *tls.Config
	// UplinkBytesPerSecond limits all answers together, including headers and TLS. 0 means no limit.
	UplinkBytesPerSecond int64
	// Logger gets the log of distribution at debug level. It may be nil.
	Logger *slog.Logger
}

// Middleware answers a request, usually by calling registry.
type Middleware func(w http.ResponseWriter, r *http.Request, registry http.Handler)

// Local is a registry.
type Local struct {
	cfg      LocalConfig
	log      *slog.Logger
	listener net.Listener
	app      *handlers.App
	server   *http.Server
	stop     context.CancelFunc // ends waiting in the limiter and in handlers
}

// NewLocal creates a registry. Connections wait until Run runs. All requests pass through serve.
func NewLocal(cfg LocalConfig, serve Middleware) (*Local, error) {
	s := &Local{cfg: cfg, log: cfg.Logger, listener: cfg.Listener}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if cfg.UplinkBytesPerSecond < 0 {
		return nil, fmt.Errorf("registry: an uplink of %d bytes a second; use 0 for no limit", cfg.UplinkBytesPerSecond)
	}
	ctx, stop := context.WithCancel(context.Background())
	ctx = WithLogger(ctx, s.log)
	s.stop = stop
	var err error
	s.app, err = New(ctx, cfg.Dir)
	if err != nil {
		stop()
		return nil, err
	}
	if s.listener == nil {
		s.listener, err = (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			stop()
			return nil, errors.Join(fmt.Errorf("registry: %w", err), s.app.Shutdown())
		}
	}
	s.server = &http.Server{
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(w, r, s.app) }),
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
	return s, nil
}

// Addr returns the address of the listener.
func (s *Local) Addr() net.Addr { return s.listener.Addr() }

// Run serves until ctx ends. Then running requests have five seconds to finish. Call it only once.
func (s *Local) Run(ctx context.Context) error {
	listener := s.listener
	if rateLimit := s.cfg.UplinkBytesPerSecond; rateLimit > 0 {
		listener = &limitedListener{listener, s.server.BaseContext(nil), newLimiter(rateLimit)}
	}
	if s.cfg.TLS != nil {
		listener = tls.NewListener(listener, s.cfg.TLS)
	}
	failed := make(chan error, 1)
	go func() { failed <- s.server.Serve(listener) }()
	var err error
	select {
	case err = <-failed:
		s.stop()
		err = errors.Join(err, s.server.Close())
	case <-ctx.Done():
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if s.server.Shutdown(grace) != nil {
			err = s.server.Close()
		}
		s.stop()
		<-failed //nolint:errcheck // http.ErrServerClosed
	}
	return errors.Join(err, s.app.Shutdown())
}
