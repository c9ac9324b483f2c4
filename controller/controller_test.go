package controller

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestLeaseHasItsOwnConnection(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.RemoteAddr)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	connectionOf := func(cfg *rest.Config) string {
		client, err := rest.HTTPClientFor(cfg)
		if err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, cfg.Host, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		address, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(address)
	}
	shared := &rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
	watches, writes, lease := connectionOf(shared), connectionOf(rest.CopyConfig(shared)), connectionOf(withOwnConnection(shared))
	if writes != watches || lease == watches {
		t.Errorf("watches come from %s, writes from %s, and the lease from %s", watches, writes, lease)
	}
}
