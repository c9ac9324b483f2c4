// Package apiproxy applies the rule of package egress to the clients of API servers. The commands and the controller
// call it for each kubeconfig that they read.
package apiproxy

import (
	"net/http"

	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/egress"
)

// Follow returns a configuration whose errors name the proxy. If config has no proxy of its own, the rule chooses one.
func Follow(config *rest.Config) *rest.Config {
	if config.Proxy == nil && !egress.IsConfigured() {
		return config // client-go shares connections only between clients without a Proxy
	}
	config = rest.CopyConfig(config)
	chosen := config.Proxy
	if chosen == nil {
		config.Proxy = egress.Proxy
	}
	config.Wrap(func(base http.RoundTripper) http.RoundTripper { return egress.Transport{Base: base, Chosen: chosen} })
	return config
}
