// Package podendpoint answers the clients of Hugging Face or ModelScope inside one Pod (ADR 48). The command
// shoal hub-endpoint runs it in a sidecar.
//
// A listed model has only the commit and the files that the Pod has mounted, whatever its branch has
// become. Reads of other models go to the shared endpoint if there is one, and all other requests to one upstream.
// No answer is stored, and no header or query is logged.
package podendpoint

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Config configures an Endpoint.
type Config struct {
	// Hub is the model hub whose clients the endpoint answers.
	Hub clientcache.Hub
	// Cache is the cache in which Models are mounted. They are names such as Qwen/Qwen3-8B.
	Cache  string
	Models []string
	// Upstream is the address of the hub, or of a mirror.
	Upstream string
	// OfOtherHub has the source of each model that is not from Upstream, whose model of that name may be another one.
	OfOtherHub map[string]string
	// Shared is the address of a shared endpoint that reads Upstream, or "".
	Shared string
	// PlainTokens means that Shared accepts tokens without TLS.
	PlainTokens bool
	// Authorities are trusted for the upstream. nil means those of the system.
	Authorities *x509.CertPool
	// Log is required.
	Log *slog.Logger
}

// Endpoint is the handler of all requests.
type Endpoint struct {
	hub     clientcache.Hub
	models  []*model
	forward *clientapi.Forwarder
	shared  *shared
	log     *slog.Logger
}

// New lists the files of the models.
func New(cfg Config) (*Endpoint, error) {
	forward, err := clientapi.NewForwarder(clientapi.ForwarderConfig{
		Upstream: cfg.Upstream, Authorities: cfg.Authorities, Log: cfg.Log, NetworkAdvice: "check the Pod's proxy and NetworkPolicies",
		TrustAdvice: "mount its authority from a volume, and name the file in the container's SSL_CERT_FILE",
	})
	if err != nil {
		return nil, err
	}
	e := &Endpoint{hub: cfg.Hub, forward: forward, log: cfg.Log}
	if e.shared, err = newShared(cfg); err != nil {
		return nil, err
	}
	for _, name := range cfg.Models {
		if !clientcache.ValidName(name) {
			return nil, fmt.Errorf("%.200q is no name of a model: write OWNER/NAME", name)
		}
		m, err := readModel(cfg.Hub, cfg.Cache, name)
		if err != nil {
			return nil, fmt.Errorf("read the mounted model %s: %w", name, err)
		}
		if m.otherHub = cfg.OfOtherHub[name]; m.otherHub != "" {
			cfg.Log.Warn("a model is refused, because the container names another model hub", "model", name, "source", m.otherHub)
		}
		e.models = append(e.models, m)
		cfg.Log.Info("a model is answered from its mount", "model", name, "commit", m.Commit)
		if m.lacksChecksums() {
			cfg.Log.Warn("the node has not told the checksums of the files, so clients cannot verify them: upgrade its peer", "model", name)
		}
	}
	return e, nil
}

// Address returns where an endpoint listens. It has no login, so only its own Pod may reach it.
func Address(port uint16) string { return fmt.Sprint("127.0.0.1:", port) }

// Serve answers requests until ctx ends. The kubelet ends a sidecar after its users, so it does not
// wait for requests. It sets no time limit on bodies, because clients upload models through it.
func (e *Endpoint) Serve(ctx context.Context, l net.Listener) error {
	if e.forward.Upstream().Host == l.Addr().String() {
		return errors.New("the upstream is this endpoint itself: remove HF_ENDPOINT or MODELSCOPE_ENDPOINT from the container")
	}
	server := &http.Server{
		Handler: e, ReadHeaderTimeout: time.Minute, IdleTimeout: 10 * time.Minute, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(e.log.Handler(), slog.LevelDebug),
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve reports what matters
	defer e.forward.Close()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// ServeHTTP implements http.Handler.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route := clientapi.Parse(r)
	if route.Hub != e.hub || route.Kind < clientapi.Info {
		e.forward.ServeHTTP(w, r)
		return
	}
	i := slices.IndexFunc(e.models, func(m *model) bool { return strings.EqualFold(m.Name, route.Name) }) // as the hub does
	switch {
	case i >= 0 && route.Kind != clientapi.XetToken:
		e.answer(w, r, route, e.models[i])
	case !e.shared.try(w, r):
		e.forward.ServeHTTP(w, r)
	}
}

// answer answers a request about a listed model.
func (e *Endpoint) answer(w http.ResponseWriter, r *http.Request, route clientapi.Route, m *model) {
	switch {
	case m.otherHub != "": // after most other errors, clients would load the model from their cache
		clientapi.WriteNotFound(w, "RevisionNotFound", fmt.Sprintf("this Pod has %s from %s, but its image or envFrom names the model hub %s: "+
			"add endpoint=%[3]s to its annotation shoal.dev/use", m.Name, m.otherHub, e.forward.Upstream()))
	case !m.has(route.Revision):
		clientapi.WriteNotFound(w, "RevisionNotFound", fmt.Sprintf("this Pod has only the commit %s of %s, and not %.100q: "+
			"name that revision in its annotation shoal.dev/use", cmp.Or(m.Commit, m.Refs[0]), m.Name, route.Revision))
	case route.Kind == clientapi.File:
		e.answerFile(w, r, m, route.Path)
	default:
		m.Answer(w, r, route)
	}
}

// largeFile is the size from which a download is worth a warning.
const largeFile = 16 << 20

func (e *Endpoint) answerFile(w http.ResponseWriter, r *http.Request, m *model, path string) {
	entry, found := m.Find(path)
	if !found || entry.IsDir {
		m.refuseEntry(w, path)
		return
	}
	f, err := os.Open(filepath.Join(m.folder, filepath.FromSlash(entry.Path)))
	if err != nil {
		clientapi.WriteError(w, http.StatusInternalServerError, err.Error())
		return
	}
	defer f.Close()
	if r.Method == http.MethodGet && entry.Size >= largeFile && r.Header.Get("Range") == "" {
		e.log.Warn("a client copies a mounted file: remove its cache_dir or local_dir, and spell the model as in the annotation",
			"model", m.Name, "file", entry.Path, "bytes", entry.Size)
	}
	m.DescribeFile(w.Header(), path)
	http.ServeContent(w, r, "", time.Time{}, f)
}
