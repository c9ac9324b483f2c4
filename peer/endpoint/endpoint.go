package endpoint

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// Node has the images. Package pullthrough implements it.
type Node interface {
	// OpenBlob opens a blob for a client that sent authorization. from says where its bytes come from. The caller
	// closes the blob. The error may be a *mirrorclient.ChallengeError: the registry wants a token.
	OpenBlob(ctx context.Context, upstream, repository string, d digest.Digest, authorization string) (blob pullapi.Blob, from string, err error)
	// ClientManifest returns a manifest for a client that sent authorization. ok is false if the registry does not give
	// it to this client, or if the client's access cannot be determined. The error may be a *mirrorclient.ChallengeError.
	ClientManifest(ctx context.Context, upstream, repository, reference, authorization string) (m pullapi.Manifest, ok bool, err error)
}

// Config says what the endpoint serves.
type Config struct {
	Node Node
	// Registries are the registries for which the endpoint answers, as in image references. An empty list means all
	// registries that the region's mirror serves.
	Registries []string
	// Routes is for registries whose token service has a private address.
	Routes RoutesConfig
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
}

// Endpoint answers containerd.
type Endpoint struct {
	cfg      Config
	log      *slog.Logger
	paths    pullapi.Parser
	requests *prometheus.CounterVec
	bytes    *prometheus.CounterVec
	stalls   prometheus.Counter
	failures failures
	routes   *Routes
}

// New returns an http.Handler for containerd. It returns an error if there is no Node.
func New(cfg Config) (*Endpoint, error) {
	if cfg.Node == nil {
		return nil, errors.New("endpoint: there is no node to serve from")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	e := &Endpoint{
		cfg: cfg, log: cfg.Logger, paths: pullapi.NewParser(), failures: newFailures(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shoal_endpoint_requests_total", Help: "Requests of containerd, by kind (manifest, blob, ...) and HTTP status of the answer.",
		}, []string{"kind", "status"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shoal_endpoint_sent_bytes_total", Help: "Bytes of blobs that containerd received completely, from the node's disk or from the network while they arrived.",
		}, []string{"from"}),
		stalls: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "shoal_endpoint_stalls_total", Help: "Requests of containerd that made no progress, and were left to the registry.",
		}),
	}
	e.routes = &Routes{
		cfg: cfg.Routes, serve: e.serveAt, listeners: map[netip.Addr]*listener{}, registries: map[string]*tokenRegistry{},
	}
	if cfg.Registerer != nil {
		for _, c := range []prometheus.Collector{e.requests, e.bytes, e.stalls} {
			if err := cfg.Registerer.Register(c); err != nil {
				return nil, err
			}
		}
	}
	return e, nil
}

// kinds are the kinds of requests, as in logs and metrics.
var kinds = map[pullapi.Kind]string{
	pullapi.Base: "base", pullapi.Blobs: "blob", pullapi.Manifests: "manifest", pullapi.Referrers: "referrers", pullapi.Tags: "tags", pullapi.PieceHashes: "segments",
}

// refusal is an answer with an error status.
type refusal struct {
	status        int
	code, message string
}

// Error implements error.
func (r *refusal) Error() string { return r.message }

// Routes returns the endpoint's routes, for Target.
func (e *Endpoint) Routes() *Routes { return e.routes }

// ServeHTTP implements http.Handler, for the address on loopback.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) { e.serveAt(w, r, nil) }

func (e *Endpoint) serveAt(w http.ResponseWriter, r *http.Request, at *listener) {
	ns := pullapi.Namespace(r)
	if !e.routes.admit(ns, r, at) {
		// Registries that share the folder Default come here too. containerd would show any status instead of their errors.
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	t, err := e.paths.Parse(r.URL.Path)
	if err == nil {
		err = e.serve(w, r, t)
	}
	status := http.StatusOK
	if err != nil {
		if broken, ok := errors.AsType[*pullapi.BrokenError](err); ok {
			e.count(t, "broken")
			if r.Context().Err() == nil {
				e.log.Warn("a blob was not sent completely", "digest", t.Reference, "error", broken.Err)
			}
			panic(http.ErrAbortHandler)
		}
		if r.Context().Err() != nil {
			panic(http.ErrAbortHandler) // the client has left
		}
		answer := refusalFor(t, err)
		switch challenge := w.Header().Get("Www-Authenticate"); {
		case challenge == "":
		case e.routes.cfg.leadsIntoNode(r.Context(), ns, challenge):
			w.Header().Del("Www-Authenticate")
			answer = &refusal{http.StatusNotFound, "UNSUPPORTED", "the registry names a token service on this node: ask it yourself"}
		case r.Header.Get("Authorization") == "":
			e.routes.noteChallenge(ns, r, challenge)
		}
		status = answer.status
		e.log.Debug("request refused", "path", r.URL.Path, "registry", ns, "status", status, "error", err)
		pullapi.WriteError(w, answer.status, answer.code, answer.message)
	}
	e.count(t, fmt.Sprint(status))
}

func (e *Endpoint) count(t pullapi.Target, status string) {
	e.requests.WithLabelValues(kinds[t.Kind], status).Inc()
}

func (e *Endpoint) serve(w http.ResponseWriter, r *http.Request, t pullapi.Target) error {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		return &refusal{http.StatusMethodNotAllowed, "UNSUPPORTED", "a node's endpoint is read-only: push to the registry itself"}
	}
	if t.Kind == pullapi.Base {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte("{}")) // this fails if the client has left
		return nil
	}
	ns := pullapi.Namespace(r)
	if ns == "" || len(e.cfg.Registries) > 0 && !slices.Contains(e.cfg.Registries, ns) {
		return &refusal{http.StatusNotFound, "NAME_UNKNOWN", fmt.Sprintf("this endpoint does not answer for the registry %q (the parameter ns of the request)", ns)}
	}
	if t.Kind == pullapi.Blobs || t.Kind == pullapi.Manifests {
		return e.serveOrStepAside(w, r, ns, t)
	}
	return &refusal{http.StatusNotFound, "UNSUPPORTED", "a node's endpoint has no lists: ask the registry itself"}
}

func (e *Endpoint) serveManifest(w http.ResponseWriter, r *http.Request, ns string, t pullapi.Target) error {
	m, ok, err := e.getManifest(w, r, ns, t)
	if err != nil {
		return err
	}
	if !ok {
		return &refusal{http.StatusNotFound, "MANIFEST_UNKNOWN", "only the registry itself can say whether you may have this manifest: ask it"}
	}
	pullapi.ServeManifest(w, r, m)
	return nil
}

func (e *Endpoint) getManifest(w http.ResponseWriter, r *http.Request, ns string, t pullapi.Target) (pullapi.Manifest, bool, error) {
	m, ok, err := e.cfg.Node.ClientManifest(r.Context(), ns, t.Repository, t.Reference, r.Header.Get("Authorization"))
	return m, ok, relayChallenge(w, ns, t, err)
}

// relayChallenge adds the registry's challenge to the answer, if err is a *mirrorclient.ChallengeError, and returns a
// refusal. containerd then gets a token from the registry, and repeats the request. Any other error is returned
// unchanged.
func relayChallenge(w http.ResponseWriter, ns string, t pullapi.Target, err error) error {
	wanted, is := errors.AsType[*mirrorclient.ChallengeError](err)
	if !is {
		return err
	}
	w.Header().Set("Www-Authenticate", wanted.Challenge)
	return &refusal{http.StatusUnauthorized, "UNAUTHORIZED", "the registry " + ns + " wants a token for " + t.Repository}
}

func (e *Endpoint) serveBlob(w http.ResponseWriter, r *http.Request, ns string, t pullapi.Target, dog *watchdog) error {
	d, _ := t.Digest()
	blob, from, err := e.cfg.Node.OpenBlob(r.Context(), ns, t.Repository, d, r.Header.Get("Authorization"))
	err = relayChallenge(w, ns, t, err)
	if _, challenged := errors.AsType[*refusal](err); err != nil && !challenged && r.Method == http.MethodHead {
		// If a manifest is refused, containerd looks for it among the blobs. A 404 here would take precedence over the
		// refusal, and containerd would report that there is no such image.
		_, _, refused := e.getManifest(w, r, ns, t)
		if challenge, is := errors.AsType[*refusal](refused); is {
			return challenge
		}
	}
	if err != nil {
		return err
	}
	defer blob.Close()
	if r.Method == http.MethodHead {
		pullapi.HeadBlob(w, d, blob.Size())
		return nil
	}
	sent, err := serveWatched(w, inOneStream(r), t, blob, dog)
	if err != nil {
		return err
	}
	e.bytes.WithLabelValues(from).Add(float64(sent))
	e.log.Info("blob served", "digest", d, "registry", ns, "repository", t.Repository, "bytes", sent, "from", from)
	return nil
}

// inOneStream removes a range that covers the whole blob. With concurrent_layer_fetch_buffer, containerd 2 takes the
// status 206 for it as an offer to read the blob in many ranges. If one of those is refused, it fails the pull instead
// of asking the registry. Other ranges have to be served: containerd before 2.1.5 does not notice the status 200.
func inOneStream(r *http.Request) *http.Request {
	if r.Header.Get("Range") != "bytes=0-" {
		return r
	}
	whole := r.Clone(r.Context())
	whole.Header.Del("Range")
	return whole
}

// refusalFor returns the answer for an error. After each of these answers, containerd asks the registry at once.
func refusalFor(t pullapi.Target, err error) *refusal {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r
	}
	unknown := map[pullapi.Kind]string{pullapi.Blobs: "BLOB_UNKNOWN", pullapi.Manifests: "MANIFEST_UNKNOWN"}[t.Kind]
	refused, fromRegistry := errors.AsType[*registry.Error](err)
	switch {
	case errors.Is(err, pullapi.ErrNoRoute):
		return &refusal{http.StatusNotFound, "UNSUPPORTED", err.Error()}
	case errors.Is(err, pullapi.ErrName):
		return &refusal{http.StatusBadRequest, "NAME_INVALID", err.Error()}
	case errors.Is(err, pullapi.ErrReference):
		return &refusal{http.StatusBadRequest, "DIGEST_INVALID", err.Error()}
	case errors.Is(err, pullapi.ErrRange):
		return &refusal{http.StatusRequestedRangeNotSatisfiable, "SIZE_INVALID", err.Error()}
	case fromRegistry && refused.Status >= 400 && refused.Status < 500:
		return &refusal{http.StatusNotFound, unknown, err.Error()}
	}
	return &refusal{http.StatusServiceUnavailable, "UNAVAILABLE", err.Error()}
}
