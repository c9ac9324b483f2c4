// Package hubendpoint answers the clients of Hugging Face or ModelScope inside one Pod (ADR 48). The command
// shoal hub-endpoint runs it in a sidecar.
//
// A listed model has only the commit and the files that the Pod has mounted, whatever its branch has
// become. All other requests go to one upstream. No answer is stored, and no header or query is logged.
package hubendpoint

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/hubcache"
)

// Config configures an Endpoint.
type Config struct {
	// Hub is the model hub whose clients the endpoint answers.
	Hub hubcache.Hub
	// Cache is the cache in which Models are mounted. They are names such as Qwen/Qwen3-8B.
	Cache  string
	Models []string
	// Upstream is the address of the hub, or of a mirror.
	Upstream string
	// OfOtherHub has the source of each model that is not from Upstream, whose model of that name may be another one.
	OfOtherHub map[string]string
	// Authorities are trusted for the upstream. nil means those of the system.
	Authorities *x509.CertPool
	// Log is required.
	Log *slog.Logger
}

// Endpoint is the handler of all requests.
type Endpoint struct {
	hub     hubcache.Hub
	models  []*model
	forward *forwarder
	log     *slog.Logger
}

// New lists the files of the models.
func New(cfg Config) (*Endpoint, error) {
	forward, err := newForwarder(cfg)
	if err != nil {
		return nil, err
	}
	e := &Endpoint{hub: cfg.Hub, forward: forward, log: cfg.Log}
	for _, name := range cfg.Models {
		if !hubcache.ValidName(name) {
			return nil, fmt.Errorf("%.200q is no name of a model: write OWNER/NAME", name)
		}
		m, err := readModel(cfg.Hub, cfg.Cache, name)
		if err != nil {
			return nil, fmt.Errorf("read the mounted model %s: %w", name, err)
		}
		if m.otherHub = cfg.OfOtherHub[name]; m.otherHub != "" {
			cfg.Log.Warn("a model is refused, because the container names another hub", "model", name, "source", m.otherHub)
		}
		e.models = append(e.models, m)
		cfg.Log.Info("a model is answered from its mount", "model", name, "commit", m.commit)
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
	if e.forward.upstream.Host == l.Addr().String() {
		return errors.New("the upstream is this endpoint itself: remove HF_ENDPOINT or MODELSCOPE_ENDPOINT from the container")
	}
	server := &http.Server{
		Handler: e, ReadHeaderTimeout: time.Minute, IdleTimeout: 10 * time.Minute, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(e.log.Handler(), slog.LevelDebug),
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve reports what matters
	defer e.forward.transport.CloseIdleConnections()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// request is a request about a listed model.
type request struct {
	*http.Request
	*model

	// verb is the word after the model's name. revision and file follow it, and may be "".
	verb, revision, file string
}

// ServeHTTP implements http.Handler.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route := e.routeHuggingFace
	if e.hub == hubcache.ModelScope {
		route = e.routeModelScope
	}
	switch q, answer := route(r); {
	case answer == nil:
		e.forward.ServeHTTP(w, r)
	case q.otherHub != "": // after most other errors, clients would load the model from their cache
		refuse(w, "RevisionNotFound", fmt.Sprintf("this Pod has %s from %s, but its image or envFrom names the hub %s: "+
			"add endpoint=%[3]s to its annotation shoal.dev/use", q.name, q.otherHub, e.forward.upstream))
	case !q.has(q.revision):
		refuse(w, "RevisionNotFound", fmt.Sprintf("this Pod has only the commit %s of %s, and not %.100q: "+
			"name that revision in its annotation shoal.dev/use", cmp.Or(q.commit, q.refs[0]), q.name, q.revision))
	default:
		answer(w, q)
	}
}

// parse reads NAME/VERB/REVISION/FILE. The model of the result is nil unless it is listed.
func (e *Endpoint) parse(r *http.Request, escaped string) request {
	for _, m := range e.models {
		// The hub ignores the case of names.
		name, rest := escaped[:min(len(m.name), len(escaped))], escaped[min(len(m.name), len(escaped)):]
		endsThere := rest == "" || rest[0] == '/'
		if !strings.EqualFold(name, m.name) || !endsThere {
			continue
		}
		var parts [3]string
		copy(parts[:], strings.SplitN(strings.TrimPrefix(rest, "/"), "/", len(parts)))
		revision, _ := url.PathUnescape(parts[1]) // the server has checked the path
		file, _ := url.PathUnescape(parts[2])
		return request{r, m, parts[0], revision, strings.Trim(file, "/")}
	}
	return request{Request: r}
}

// answer writes the response to a request. It is nil for one that the upstream answers, such as a write.
type answer func(http.ResponseWriter, request)

func (q request) reads() bool { return q.Method == http.MethodGet || q.Method == http.MethodHead }

func (e *Endpoint) routeHuggingFace(r *http.Request) (request, answer) {
	at, isAPI := strings.CutPrefix(r.URL.EscapedPath(), "/api/models/")
	q := e.parse(r, strings.TrimPrefix(at, "/"))
	return q, e.answerFor(q, isAPI)
}

func (e *Endpoint) answerFor(q request, isAPI bool) answer {
	switch {
	case q.model == nil:
		return nil
	case isAPI && q.verb == "paths-info" && q.Method == http.MethodPost:
		return answerPaths
	case !q.reads():
		return nil
	case !isAPI && q.verb == "resolve":
		return e.answerFile
	case !isAPI:
		return nil
	case q.verb == "" || q.verb == "revision":
		return answerInfo
	case q.verb == "tree":
		return answerTree
	case q.verb == "refs":
		return answerRefs
	case q.verb == "auth-check" && q.revision == "": // not auth-check/write
		return func(http.ResponseWriter, request) {}
	}
	return nil
}
