package clusters

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/connrotation"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"

	"github.com/shoal-project/shoal/internal/kube"
)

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
	cfg = kube.FollowProxyRule(cfg)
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

// knownKinds has the kinds that the package uses, with their API paths. Without it, the client would ask each cluster
// for all of its kinds.
type knownKinds struct {
	scheme *runtime.Scheme
	mapper meta.RESTMapper
}

func newKnownKinds() knownKinds {
	scheme := runtime.NewScheme()
	mapper := meta.NewDefaultRESTMapper(nil)
	replicas := shoalv1alpha1.GroupVersion()
	_ = shoalv1alpha1.AddToScheme(scheme)    // never fails
	_ = corev1.AddToScheme(scheme)           // never fails
	_ = authenticationv1.AddToScheme(scheme) // never fails
	mapper.Add(replicas.WithKind("ModelDelivery"), meta.RESTScopeRoot)
	mapper.Add(replicas.WithKind("ModelReplica"), meta.RESTScopeRoot)
	for _, kind := range []string{"ServiceAccount", "Secret", "SecretList"} { // a cache of one namespace needs the scope of the list
		mapper.Add(corev1.SchemeGroupVersion.WithKind(kind), meta.RESTScopeNamespace)
	}
	return knownKinds{scheme, mapper}
}

// clientOptions are the options of a client without a cache.
func (k knownKinds) clientOptions(through http.RoundTripper) client.Options {
	return client.Options{HTTPClient: &http.Client{Transport: through, Timeout: requestTimeout}, Scheme: k.scheme, Mapper: k.mapper}
}

// newCache returns a cache for the given objects only. It calls failed for each watch error, and then retries.
func (k knownKinds) newCache(cfg *rest.Config, through http.RoundTripper, objects map[client.Object]cache.ByObject, failed func(error)) (cache.Cache, error) {
	return cache.New(cfg, cache.Options{
		HTTPClient: &http.Client{Transport: through}, Scheme: k.scheme, Mapper: k.mapper, ByObject: objects,
		DefaultTransform: cache.TransformStripManagedFields(), ReaderFailOnMissingInformer: true,
		DefaultWatchErrorHandler: func(_ context.Context, _ *toolscache.Reflector, err error) { failed(err) },
	})
}
