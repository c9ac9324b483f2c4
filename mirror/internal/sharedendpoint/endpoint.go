package sharedendpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Settings are what the operator chooses.
type Settings struct {
	// HuggingFace and ModelScope are the addresses of the sources. "" means the hub itself.
	HuggingFace, ModelScope string
	// Allows reports whether a revision of a model is served. It is required. The default branch is "".
	Allows func(hub clientcache.Hub, name, revision string) bool
	// PlainTokens accepts tokens without TLS.
	PlainTokens bool
	// Patience is how long a request waits for the source's answers. 0 means 5 s: half of huggingface_hub's time limit.
	Patience time.Duration
	// Retry says how requests for the content of files are repeated. The zero value means retry.Default.
	Retry retry.Policy
	// Now tells the age of answers. nil means time.Now.
	Now func() time.Time
}

// Config has the Settings, and the parts of the mirror. All of these are required.
type Config struct {
	Settings
	Blobs     *fill.Cache
	Notes     manifests.Notes
	Upstreams *upstreams.Set
	Runner    *background.Runner
	// FindInImage returns a file of a desired image that was packed from a clientcache.Hub.Repository, or nil.
	FindInImage func(ctx context.Context, repository string, sum digest.Digest, size int64) modelhub.OpenRange
	// Requests counts requests by their result.
	Requests *prometheus.CounterVec
	// ReadBytes counts the bytes of files that the sources send, and SentBytes those that clients get.
	ReadBytes, SentBytes prometheus.Counter
	Logger               *slog.Logger
}

// Endpoint is the handler of all requests.
type Endpoint struct {
	cfg       Config
	sources   map[clientcache.Hub]*source
	imageLink upstreams.Link
	public    *publicNotes

	snapshots *memo[*snapshot]
	documents *memo[[]byte]
	probes    *memo[bool]
	sums      *memo[digest.Digest]
	// listing has a place for each list that is being read, and smallFiles the bytes of the files that are being hashed.
	listing, smallFiles *semaphore.Weighted

	// named has the commits that allowed revisions have named. Clients ask for a tag, and then for its commit.
	named   *recent.Map[string, struct{}]
	outages *recent.Map[*source, struct{}] // that were logged
}

// source is a model hub.
type source struct {
	hub             clientcache.Hub
	address, branch string
	server          *modelhub.Server
	forward         *clientapi.Forwarder
	link            upstreams.Link
}

// New sends no request.
func New(cfg Config) (*Endpoint, error) {
	cfg.Patience = cmp.Or(cfg.Patience, 5*time.Second)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	e := &Endpoint{
		cfg: cfg, sources: map[clientcache.Hub]*source{}, imageLink: cfg.Upstreams.NewLink(), public: &publicNotes{notes: cfg.Notes},
		snapshots: newMemo(cfg, 64<<20, (*snapshot).memory),
		documents: newMemo(cfg, 16<<20, func(body []byte) int { return len(body) }),
		probes:    newMemo(cfg, 16<<20, func(bool) int { return 0 }),
		sums:      newMemo(cfg, 1<<20, func(digest.Digest) int { return 0 }),
		listing:   semaphore.NewWeighted(maxListings), smallFiles: semaphore.NewWeighted(2 * maxSmall),
		named: recent.New[string, struct{}](24*time.Hour, 1<<14), outages: recent.New[*source, struct{}](time.Minute, 2),
	}
	return e, errors.Join(e.addSource(clientcache.HuggingFace, cfg.HuggingFace, "main"), e.addSource(clientcache.ModelScope, cfg.ModelScope, "master"))
}

func (e *Endpoint) addSource(hub clientcache.Hub, address, branch string) (err error) {
	s := &source{hub: hub, address: hub.Endpoint(address), branch: branch, link: e.cfg.Upstreams.NewLink()}
	options := remote.Options{Retry: e.cfg.Retry, Log: e.cfg.Logger, CountRead: func(n int) { e.cfg.ReadBytes.Add(float64(n)) }}
	if s.server, err = modelhub.NewServer(hub, s.address, options); err != nil {
		return err
	}
	s.forward, err = clientapi.NewForwarder(clientapi.ForwarderConfig{
		Upstream: s.address, Log: e.cfg.Logger, NetworkAdvice: "try again later, or check the network and the proxy of Shoal's mirror",
		TrustAdvice: "give Shoal's mirror its authority, in the Helm value certificates.extraCAs or in SSL_CERT_FILE",
	})
	e.sources[hub] = s
	return err
}

// Close closes idle connections.
func (e *Endpoint) Close() {
	for _, s := range e.sources {
		s.server.Close()
		s.forward.Close()
	}
}

// request is a read of one model.
type request struct {
	*http.Request
	clientapi.Route
	source *source
	// repository is the model's clientcache.Hub.Repository.
	repository string
	token      string
	// deadline ends the wait for the source's answers.
	deadline time.Time
	// needsToken means that the source has not answered without the token, and isStale that an older answer is used.
	needsToken, isStale bool
}

func (q *request) reader(revision, token string) modelhub.Reader {
	return modelhub.Reader{Model: q.Name, Revision: revision, Token: token}
}

// firstByteDeadline ends the wait for the first byte of a file: 8 s after the request, by default.
func (q *request) firstByteDeadline() time.Time { return q.deadline.Add(3 * time.Second) }

// ServeHTTP implements http.Handler.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route := clientapi.Parse(r)
	q := &request{Request: r, Route: route, source: e.sources[route.Hub], token: clientapi.Token(r), deadline: time.Now().Add(e.cfg.Patience)}
	q.repository = route.Hub.Repository(q.source.address, route.Name)
	result := "answered"
	defer func() { e.cfg.Requests.WithLabelValues(result).Inc() }()
	if status, reason := e.whyRefused(q); reason != "" {
		result = "refused"
		if status == http.StatusForbidden { // otherwise huggingface_hub tells its user to check the connection
			w.Header().Set("X-Error-Code", "GatedRepo")
		}
		clientapi.Decline(w, status, reason)
		return
	}
	switch err := e.answer(w, q); { //nolint:contextcheck // q has the context
	case r.Context().Err() != nil:
	case errors.Is(err, errDamaged):
		result = "damaged"
		clientapi.WriteError(w, http.StatusBadGateway, fmt.Sprintf("%.200q of %s: %v", q.Path, q.Name, errDamaged))
	case err != nil:
		result = "forwarded"
		e.cfg.Logger.DebugContext(r.Context(), "request is forwarded", slog.String("model", q.Name), slog.Any("error", err))
		r.Header.Del("Upgrade") // the connection would become a tunnel
		q.source.forward.ServeHTTP(w, r)
	case q.isStale:
		result = "outage"
	}
}

// whyRefused returns no reason for a request that is served.
func (e *Endpoint) whyRefused(q *request) (status int, reason string) {
	sendsToken := clientapi.HasLogin(q.Request) || q.Kind == clientapi.Login && q.Method == http.MethodPost
	switch {
	case sendsToken && q.TLS == nil && !e.cfg.PlainTokens:
		return http.StatusUnauthorized, "this endpoint accepts tokens only over TLS, and yours was sent without. For public models, send none " +
			"(HF_HUB_DISABLE_IMPLICIT_TOKEN=1). For others, its operator has to give it a certificate, or allow plain tokens"
	case q.Kind == clientapi.Other || q.LeavesModel():
		return http.StatusForbidden, "this endpoint only downloads models. For uploads, datasets and everything else, unset HF_ENDPOINT or MODELSCOPE_ENDPOINT"
	case q.Kind == clientapi.Login || e.cfg.Allows(q.Hub, q.Name, q.Revision):
		return 0, ""
	}
	if _, _, isNamed := e.named.Get(q.repository+q.Revision, e.cfg.Now()); isNamed {
		return 0, ""
	}
	return http.StatusForbidden, fmt.Sprintf("this endpoint does not serve %s at the revision %.100q: its operator can add the model to the Helm value "+
		"byName.models, or to --shared-endpoint-model", q.Name, cmp.Or(q.Revision, q.source.branch))
}

// errForSource is the cause of a request that only the source can answer.
var errForSource = errors.New("only the source answers this kind of request")

// answer has written nothing if it returns an error.
func (e *Endpoint) answer(w http.ResponseWriter, q *request) error {
	switch q.Kind {
	case clientapi.Login, clientapi.AuthCheck, clientapi.XetToken:
		return errForSource
	case clientapi.Tree:
		if clientapi.WantsDetails(q.URL.Query()) {
			return errForSource
		}
	case clientapi.Info, clientapi.Refs:
		target, ask := e.documentOf(q)
		_, _ = e.documents.join(target, "", q.deadline, ask) // beside the list; answerDocument gets the result
	}
	s, err := e.snapshotFor(q)
	if err != nil {
		return err
	}
	e.named.Put(q.repository+s.Commit, struct{}{}, e.cfg.Now())
	switch q.Kind {
	case clientapi.File:
		return e.answerFile(w, q, s)
	case clientapi.Info, clientapi.Refs:
		return e.answerDocument(w, q, s)
	}
	s.model.Answer(w, q.Request, q.Route)
	return nil
}

// noteOutage records that a request gets an older answer.
func (e *Endpoint) noteOutage(q *request, err error) {
	q.isStale = true
	if _, _, isLogged := e.outages.Get(q.source, time.Now()); !isLogged {
		e.outages.Put(q.source, struct{}{}, time.Now())
		e.cfg.Logger.WarnContext(q.Context(), "the source does not answer: its last answers for public models count",
			slog.String("source", q.source.address), slog.Any("error", err))
	}
}
