package clusters

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/connrotation"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

const (
	// requestTimeout limits each request except watches. An API server normally answers within a second, and gives up
	// by itself after 60 seconds. A shorter limit frees the workers of the reconciler if a cluster hangs.
	requestTimeout = 30 * time.Second
	// qps and burst limit the rate of the hub's requests to a cluster. That is enough for a few hundred ModelReplicas
	// after a restart, and a light load for an API server, which serves thousands per second.
	qps, burst = 20, 40
)

// watchedCluster watches the ModelReplicas of one cluster, and records whether the cluster can be used.
//
// All requests to the cluster go through its RoundTrip, which records the result of each list and watch of
// ModelReplicas. This is the only place that sees every failure: client-go reports some in different ways, and reports
// nothing while it waits after a refused connection.
type watchedCluster struct {
	Cluster
	fingerprint [sha256.Size]byte
	id          string // ID of this hub
	host        string // of the API server, for messages
	source      string // where the credentials come from, for messages
	client      client.Client
	cache       cache.Cache
	transport   *transport
	log         *slog.Logger
	notify      func(Change)

	registration toolscache.ResourceEventHandlerRegistration
	stopped      atomic.Bool
	cancel       context.CancelFunc
	running      sync.WaitGroup

	mu      sync.Mutex
	lastErr *Error    // of the last request
	synced  bool      // the ModelReplicas were listed
	err     *Error    // lastErr, or ClusterConnecting until synced
	since   time.Time // when err last changed
}

// newWatchedCluster returns a cluster that is not watched yet. It sends no requests.
func (i *Inventory) newWatchedCluster(e *entry) (*watchedCluster, error) {
	cfg := rest.CopyConfig(e.connection)
	cfg.QPS, cfg.Burst, cfg.UserAgent = qps, burst, "shoal-hub"
	w := &watchedCluster{
		Cluster: e.Cluster, fingerprint: e.fingerprint, id: i.cfg.ID, host: host(cfg.Host), notify: i.notify,
		log:    i.cfg.Log.With(slog.String("cluster", e.Name)),
		source: "the hub's own configuration", err: connecting(e.Name), since: time.Now(),
	}
	if !e.Hub {
		w.source = "Secret " + e.Secret
	}
	var err error
	if w.transport, err = newTransport(cfg, e.Hub); err != nil {
		return nil, err
	}
	w.client, err = client.New(cfg, client.Options{
		HTTPClient: &http.Client{Transport: w, Timeout: requestTimeout}, Scheme: i.kinds.scheme, Mapper: i.kinds.mapper,
	})
	if err != nil {
		return nil, err
	}
	ours := labels.SelectorFromSet(labels.Set{HubLabel: w.id})
	w.cache, err = i.kinds.newCache(cfg, w, map[client.Object]cache.ByObject{&shoalv1alpha1.ModelReplica{}: {Label: ours}}, func(error) {}) // RoundTrip records the errors
	return w, err
}

// start watches the cluster until ctx ends or stop is called.
func (w *watchedCluster) start(ctx context.Context) {
	ctx, w.cancel = context.WithCancel(ctx)
	w.log.InfoContext(ctx, "cluster added", slog.String("region", w.Region), slog.String("host", w.host))
	if w.Insecure {
		w.log.WarnContext(ctx, "the certificate of the cluster is not verified: put its CA into the Secret", slog.String("secret", w.Secret))
	}
	informer, err := w.cache.GetInformer(ctx, &shoalv1alpha1.ModelReplica{}, cache.BlockUntilSynced(false))
	if err == nil {
		w.registration, err = informer.AddEventHandler(onEachEvent(func(name string) { w.notify(Change{Cluster: w.Name, Replica: name}) }))
	}
	if err != nil {
		w.update(func() { w.lastErr = newError(w.Name, Invalid, "cannot watch it: %v", err) })
		return
	}
	w.running.Go(func() { _ = w.cache.Start(ctx) }) // returns only when ctx ends
	w.running.Go(func() {
		if toolscache.WaitForCacheSync(ctx.Done(), w.registration.HasSynced) {
			w.update(func() { w.synced = true })
		}
	})
}

// stop stops watching, and returns when all goroutines have ended. Clients of the cluster reject all requests from now
// on.
func (w *watchedCluster) stop() {
	w.stopped.Store(true)
	w.cancel()
	w.running.Wait()
	w.transport.close()
	w.log.Info("cluster removed")
}

// RoundTrip implements http.RoundTripper.
func (w *watchedCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if w.stopped.Load() {
		if r.Body != nil {
			_ = r.Body.Close()
		}
		return nil, errors.New("these credentials are no longer used")
	}
	answer, err := w.transport.roundTripper.RoundTrip(r)
	if err == nil && answer.StatusCode == http.StatusUnprocessableEntity && r.URL.Query().Has("sendInitialEvents") {
		return answer, nil // an older API server cannot stream a list, and client-go asks for a plain one next
	}
	if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/modelreplicas") && r.Context().Err() == nil {
		heard := (*Error)(nil)
		if err != nil {
			heard = w.connectionError(err)
		} else {
			heard = w.statusError(answer.StatusCode)
		}
		w.update(func() { w.lastErr = heard })
	}
	return answer, err
}

// update calls change with mu held. If the state of the cluster is different afterwards, it logs that and notifies the
// hub.
func (w *watchedCluster) update(change func()) {
	w.mu.Lock()
	change()
	err := w.lastErr
	if err == nil && !w.synced {
		err = connecting(w.Name)
	}
	if equalErrors(w.err, err) {
		w.mu.Unlock()
		return
	}
	w.err, w.since = err, time.Now()
	w.mu.Unlock()

	if err != nil {
		w.log.Info("cluster cannot be used", slog.String("reason", string(err.Reason)), slog.String("error", err.Message))
	} else {
		w.log.Info("cluster is ready")
	}
	w.notify(Change{Cluster: w.Name})
}

func connecting(name string) *Error { return newError(name, Connecting, "it has not answered yet") }

// state returns why the cluster cannot be used, nil if it can, and since when.
func (w *watchedCluster) state() (*Error, time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err, w.since
}

// host returns the host and port of an API server's URL.
func host(server string) string {
	if u, err := url.Parse(server); err == nil && u.Host != "" {
		return u.Host
	}
	return server
}

// transport has the connections to one API server.
type transport struct {
	roundTripper http.RoundTripper // adds the credentials
	close        func()
}

// newTransport returns a transport. It does not connect yet.
//
// If shared is set, client-go provides the connections, keeps them for ever, and uses the files and programs that cfg
// names. That is right for the hub, whose cfg comes from its operator. Other clusters get their own connections, which
// can be closed when the credentials change.
func newTransport(cfg *rest.Config, shared bool) (*transport, error) {
	if shared {
		wrapped, err := rest.TransportFor(cfg)
		return &transport{roundTripper: wrapped, close: func() { utilnet.CloseIdleConnectionsFor(wrapped) }}, err
	}
	trust, err := rest.TLSConfigFor(cfg)
	if err != nil {
		return nil, err
	}
	dialer := connrotation.NewDialer((&net.Dialer{Timeout: 10 * time.Second, KeepAlive: 30 * time.Second}).DialContext)
	base := utilnet.SetTransportDefaults(&http.Transport{ // including pings over HTTP/2, which find dead connections
		Proxy: cfg.Proxy, TLSClientConfig: trust, TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: 90 * time.Second,
		DialContext:        dialer.DialContext,
		DisableCompression: cfg.DisableCompression,
	})
	wrapped, err := rest.HTTPWrappersForConfig(cfg, base)
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	return &transport{roundTripper: wrapped, close: func() {
		base.CloseIdleConnections()
		dialer.CloseAll() // a watch that has just ended still has its connection
	}}, nil
}

// knownKinds has the kinds ModelReplica and Secret with their API paths. Without it, the client would ask each cluster
// for all of its kinds.
type knownKinds struct {
	scheme *runtime.Scheme
	mapper meta.RESTMapper
}

func newKnownKinds() knownKinds {
	scheme := runtime.NewScheme()
	mapper := meta.NewDefaultRESTMapper(nil)
	replicas := shoalv1alpha1.GroupVersion()
	_ = shoalv1alpha1.AddToScheme(scheme) // never fails
	_ = corev1.AddToScheme(scheme)        // never fails
	mapper.Add(replicas.WithKind("ModelReplica"), meta.RESTScopeRoot)
	for _, kind := range []string{"Secret", "SecretList"} { // a cache of one namespace needs the scope of the list
		mapper.Add(corev1.SchemeGroupVersion.WithKind(kind), meta.RESTScopeNamespace)
	}
	return knownKinds{scheme, mapper}
}

// newCache returns a cache for the given objects only. It calls failed for each watch error, and then retries.
func (k knownKinds) newCache(cfg *rest.Config, through http.RoundTripper, objects map[client.Object]cache.ByObject, failed func(error)) (cache.Cache, error) {
	return cache.New(cfg, cache.Options{
		HTTPClient: &http.Client{Transport: through}, Scheme: k.scheme, Mapper: k.mapper, ByObject: objects,
		DefaultTransform: cache.TransformStripManagedFields(), ReaderFailOnMissingInformer: true,
		DefaultWatchErrorHandler: func(_ context.Context, _ *toolscache.Reflector, err error) { failed(err) },
	})
}
