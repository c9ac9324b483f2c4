// Package registryserver is localregistry for tests and benchmarks. It counts the bytes that it
// sends, to show that each byte is read only once. Tests can inject faults.
//
// It is not below internal/testkit, because the released API of peer/peertest names it.
package registryserver

import (
	"crypto/subtle"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"sync/atomic"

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
	*distributionapp.Local
	cfg      Config
	counters counters
	requests atomic.Int64
}

// New creates a registry. Connections wait until Run runs.
func New(cfg Config) (s *Server, err error) {
	s = &Server{cfg: cfg}
	s.Local, err = distributionapp.NewLocal(distributionapp.LocalConfig{
		Dir: cfg.Dir, Listener: cfg.Listener, TLS: cfg.TLS,
		UplinkBytesPerSecond: cfg.UplinkBytesPerSecond, Logger: cfg.Logger,
	}, s.serve)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// serve answers a request, with its fault.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, registry http.Handler) {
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
		registry.ServeHTTP(out, r)
	}
	if out.Status >= 500 && fault.Status == 0 && s.cfg.Logger != nil {
		s.cfg.Logger.WarnContext(r.Context(), "registry request failed", slog.String("path", r.URL.Path), slog.Int("status", out.Status))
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
