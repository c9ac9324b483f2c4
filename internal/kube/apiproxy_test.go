package kube

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestFollow: the proxy of a kubeconfig goes before the variables. Errors name either.
func TestFollow(t *testing.T) {
	common, own := proxytest.Start(t, http.StatusForbidden), proxytest.Start(t, http.StatusForbidden)
	proxytest.Setenv(t, "ALL_PROXY="+common.Addr)
	for want, config := range map[string]*rest.Config{
		common.Addr + " in ALL_PROXY": {},
		own.Addr + ":":                {Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: own.Addr, User: url.User("secret")})},
	} {
		config.Host = "https://cluster.test"
		client, err := rest.HTTPClientFor(FollowProxyRule(config))
		if err != nil {
			t.Fatal(err)
		}
		req, _ := http.NewRequestWithContext(wait.Context(t), http.MethodGet, config.Host, nil)
		_, err = client.Do(req)
		if text := fmt.Sprint(err); !strings.Contains(text, "the proxy http://"+want) || strings.Contains(text, "secret") {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
