// Package registryserver runs a real OCI registry (distribution v3) inside this process. The demo, benchmarks and
// tests use it.
//
// Its uplink can be limited, to simulate a registry in another region. It counts the bytes that it sends, to show
// that each byte is read only once. Tests can inject faults.
package registryserver

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/distribution/distribution/v3/registry/handlers"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// Config configures a registry. The zero value keeps everything in memory, and serves plain HTTP on a free port of
// 127.0.0.1.
type Config struct {
	// Dir is the folder for the content. It is created if necessary. Empty means memory.
	Dir string
	// Listener accepts the connections. Run closes it. nil means a free port of 127.0.0.1.
	Listener net.Listener
	// TLS is nil for plain HTTP.
	TLS *tls.Config
	// UplinkBytesPerSecond limits all answers together, including headers and TLS. 0 means no limit.
	UplinkBytesPerSecond int64
	// Users has the passwords for HTTP basic authentication, by user name. If it is empty, everyone has access.
	Users map[string]string
	// Faults returns the fault of a request. It is called by many goroutines. nil means no faults.
	Faults func(*http.Request) Fault
	// Logger gets the log of distribution at debug level. It may be nil.
	Logger *slog.Logger
}

// Server is a registry. Its counters may be read at any time.
type Server struct {
	cfg      Config
	log      *slog.Logger
	listener net.Listener
	app      *handlers.App
	server   *http.Server
	stop     context.CancelFunc // ends waiting in the limiter and in faults
	counters counters
	requests atomic.Int64
}

// New creates a registry. Connections wait until Run runs.
func New(cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, log: cfg.Logger, listener: cfg.Listener}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if cfg.UplinkBytesPerSecond < 0 {
		return nil, fmt.Errorf("registry: an uplink of %d bytes a second; use 0 for no limit", cfg.UplinkBytesPerSecond)
	}
	ctx, stop := context.WithCancel(context.Background())
	ctx = distributionapp.WithLogger(ctx, s.log)
	s.stop = stop
	var err error
	if s.app, err = distributionapp.New(ctx, cfg.Dir); err != nil {
		stop()
		return nil, err
	}
	if s.listener == nil {
		if s.listener, err = (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0"); err != nil {
			stop()
			return nil, errors.Join(fmt.Errorf("registry: %w", err), s.app.Shutdown())
		}
	}
	s.server = &http.Server{
		Handler:           http.HandlerFunc(s.serve),
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
	return s, nil
}

// Addr returns the address of the listener.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Run serves until ctx ends. Then running requests have five seconds to finish. Call it only once.
func (s *Server) Run(ctx context.Context) error {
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
		<-failed // http.ErrServerClosed
	}
	return errors.Join(err, s.app.Shutdown())
}

// serve answers a request, with its fault.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	s.requests.Add(1)
	var fault Fault
	if s.cfg.Faults != nil {
		fault = s.cfg.Faults(r)
	}
	out := &faults.Writer{ResponseWriter: w, Request: r, Fault: fault, Counter: s.counters.of(r)}
	if r.Body != nil {
		r.Body = &countedBody{r.Body, &s.counters.received}
	}
	out.Begin()
	switch {
	case fault.Status != 0:
		maps.Copy(w.Header(), fault.Header)
		refuse(out, fault.Status, "UNKNOWN", "injected fault")
	case !s.isAllowed(r):
		w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
		refuse(out, http.StatusUnauthorized, "UNAUTHORIZED", "authentication required")
	default:
		s.app.ServeHTTP(out, r)
	}
	if out.Status >= 500 && fault.Status == 0 {
		s.log.WarnContext(r.Context(), "registry request failed", slog.String("path", r.URL.Path), slog.Int("status", out.Status))
	}
}

// isAllowed checks the user and password of a request.
func (s *Server) isAllowed(r *http.Request) bool {
	if len(s.cfg.Users) == 0 {
		return true
	}
	name, password, ok := r.BasicAuth()
	want, known := s.cfg.Users[name]
	return ok && known && subtle.ConstantTimeCompare([]byte(password), []byte(want)) == 1
}

// refuse answers with an error document (distribution-spec, "Error codes").
func refuse(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q,"message":%q}]}`+"\n", code, message)
}
