// Package httpserver serves HTTP to clients that may be hostile or hang. It limits what each client can use:
// connections, memory for headers, and the time in which it has to read the answer.
//
// All servers of Shoal's daemons run with it (cmd/shoal/internal/daemon). docs/security.md lists the limits.
package httpserver

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

const (
	// headerTime is the timeout for the TLS handshake, and for reading the header of a request.
	headerTime = 10 * time.Second
	// bodyTime is the timeout for reading the body of a request. Handlers can extend it.
	bodyTime = time.Minute
	// idleTime is how long a connection stays open between two requests.
	idleTime = 2 * time.Minute
	// maxHeader limits a request's header in bytes. Its longest part is the token of a registry, which has a few KiB.
	maxHeader = 16 << 10
)

// Config configures a server.
type Config struct {
	Handler http.Handler
	// TLS is nil for plain HTTP.
	TLS *tls.Config
	// PerCaller is the maximum number of connections of a certificate. If there are more, idle ones are closed first.
	// An address without certificates may have 4 times that number, because many clients can share it.
	//
	// The default is 1024: a node that fetches 100 models at the same time needs 600. Each connection can use 240 KiB
	// of a mirror's memory.
	PerCaller int
	// MaxWithoutRequest is the maximum number of connections that have sent no request yet, so that their caller is not known.
	// If there are more, the oldest one is closed. The default is 4096: normal clients send a request within
	// milliseconds.
	MaxWithoutRequest int
	Logger            *slog.Logger
}

// Serve answers requests on l until ctx ends. drain is how long in-flight requests may take to finish after that.
func Serve(ctx context.Context, l net.Listener, cfg Config, drain time.Duration) error {
	if cfg.PerCaller <= 0 {
		cfg.PerCaller = 1024
	}
	if cfg.MaxWithoutRequest <= 0 {
		cfg.MaxWithoutRequest = 4096
	}
	l = limitedListener{l}
	if cfg.TLS != nil {
		l = tls.NewListener(tlsbatch.NewListener(l), cfg.TLS)
	}
	connections := newConnections(cfg)
	server := &http.Server{
		Handler: limitRequests(connections, cfg.Handler), ReadHeaderTimeout: headerTime, IdleTimeout: idleTime, MaxHeaderBytes: maxHeader,
		ConnState: connections.noteState, ConnContext: connections.addToContext, ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drain)
	defer cancel()
	if err := server.Shutdown(drainCtx); err != nil {
		cfg.Logger.Warn("requests did not finish in time, and are canceled", "error", err)
		_ = server.Close() // Shutdown's error was reported
	}
	<-ended //nolint:errcheck // http.ErrServerClosed
	return nil
}

// limitRequests refuses requests on refused connections, and limits the time for a request's body.
func limitRequests(connections *connections, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name, refused := connections.isRefused(r); refused {
			w.Header().Set("Connection", "close")
			w.Header().Set("Retry-After", "1")
			http.Error(w, name+" has too many connections: close some, and ask again", http.StatusServiceUnavailable)
			return
		}
		if r.ContentLength != 0 {
			if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTime)); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
