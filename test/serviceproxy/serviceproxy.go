// Package serviceproxy lets commands reach a controller that listens on loopback. An API server passes
// requests on only to Pods, so tests and benchmarks without nodes put this server in front of it.
package serviceproxy

import (
	"crypto/tls"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Proxy passes requests for the controller's Service to the controller, and all others to the API
// server, with the caller's own login. It does not check the right to use the Service.
type Proxy struct{ *httptest.Server }

// Start starts a Proxy for an API server, and a controller at IP:PORT. The caller closes it.
func Start(apiServer *rest.Config, controller string) (Proxy, error) {
	target, err := url.Parse(apiServer.Host)
	if err != nil {
		return Proxy{}, err
	}
	toAPI := httputil.NewSingleHostReverseProxy(target)
	if toAPI.Transport, err = rest.TransportFor(rest.AnonymousClientConfig(apiServer)); err != nil {
		return Proxy{}, err
	}
	toController := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.URL.Path = "https", controller, "/"+r.In.PathValue("path")
			r.Out.Header.Del("Authorization")
		},
		Transport: &http.Transport{
			TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // an API server does not verify Services either
			DisableKeepAlives: true,
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		},
	}
	mux := http.NewServeMux()
	mux.Handle("/", toAPI)
	mux.Handle("/api/v1/namespaces/shoal-system/services/https:shoal-controller:7074/proxy/{path...}", toController)
	return Proxy{httptest.NewTLSServer(mux)}, nil
}

// WriteKubeconfig copies a kubeconfig with a token, so that it names the proxy.
func (p Proxy) WriteKubeconfig(from, to string) error {
	config, err := clientcmd.LoadFromFile(from)
	if err != nil {
		return err
	}
	for _, c := range config.Clusters {
		c.Server, c.CertificateAuthority = p.URL, ""
		c.CertificateAuthorityData = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw})
	}
	return clientcmd.WriteToFile(*config, to)
}
