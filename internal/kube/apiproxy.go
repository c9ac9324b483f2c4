package kube

import (
	"net/http"

	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/egress"
)

// FollowProxyRule returns a configuration whose errors name the proxy. If config has no proxy of its own, the rule chooses one.
func FollowProxyRule(config *rest.Config) *rest.Config {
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
