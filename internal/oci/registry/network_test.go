package registry

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// lookUp returns the error of a request for a tag, on new connections. A registry that is reached says "not found".
func lookUp(t *testing.T, host string, cfg Config) error {
	t.Helper()
	cfg.Credential, cfg.Retry = auth.StaticCredential("", auth.EmptyCredential), Retry{Tries: 4, Max: time.Millisecond}
	repo, err := Open(host+"/m", cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	_, err = repo.Resolve(wait.Context(t), "v1")
	return err
}

func wantText(t *testing.T, name string, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("%s: %v\nwant %q", name, err, part)
		}
	}
}

func TestComponentsTakeNoProxy(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	host := proxytest.Rename(server.Listener.Addr().String(), "0.0.0.0") // loopback never takes a proxy
	proxy := proxytest.Start(t, http.StatusForbidden)
	proxytest.Setenv(t, "HTTP_PROXY="+proxy.Addr, "ALL_PROXY="+proxy.Addr)
	for name, cfg := range map[string]Config{
		"a mirror":              {Namespace: "registry.test"},
		"shared connections":    {Namespace: "registry.test", Connections: MirrorConnections(host, nil)},
		"the built-in registry": {Direct: true},
	} {
		cfg.PlainHTTP = true
		err := lookUp(t, host, cfg)
		if StatusOf(err) != http.StatusNotFound || proxy.Requests.Load() > 0 || strings.Contains(err.Error(), "proxy") {
			t.Errorf("%s: %v", name, err)
		}
	}
	wantText(t, "another registry", lookUp(t, host, Config{PlainHTTP: true}), "403", proxy.Addr+" in HTTP_PROXY")
}

func TestProxyGetsTheBlame(t *testing.T) {
	for proxy, want := range map[string]string{
		"127.0.0.1:1":                    "check its address, and that it runs",
		proxytest.Start(t, 407).Addr:     "give it a valid login",
		"socks4://me:secret@127.0.0.1:1": "ALL_PROXY names no usable proxy",
	} {
		proxytest.Setenv(t, "ALL_PROXY="+proxy)
		for _, plain := range []bool{true, false} {
			wantText(t, proxy, lookUp(t, "registry.test", Config{PlainHTTP: plain}), "does not get past the proxy", want)
		}
	}
}

func TestDatesOfCertificates(t *testing.T) {
	early, late := tlstest.New(t, 6*time.Hour), tlstest.New(t, -48*time.Hour)
	ask := func(c tlstest.Cert, cfg Config) error {
		cfg.TLS = &tls.Config{RootCAs: c.Pool()}
		return lookUp(t, tlstest.Serve(t, c.Server(), http.NotFoundHandler()), cfg)
	}
	wantText(t, "too late", ask(late, Config{}), "has expired ("+late.Leaf.NotAfter.Format(time.DateOnly), "clock")
	for name, text := range map[string]string{
		"a registry":            ask(early, Config{}).Error(),
		"the built-in registry": ask(early, Config{Help: Help{Name: "built in"}}).Error(),
		"a mirror":              ask(early, Config{Namespace: "registry.test"}).Error(),
	} {
		from := "not valid yet, but only from " + early.Leaf.NotBefore.Format(time.RFC3339)
		if !strings.Contains(text, from) || !strings.Contains(text, "clock") || strings.Contains(text, "expired") {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestClientCertificates(t *testing.T) {
	server, client, stranger := tlstest.Valid(t), tlstest.Valid(t), tlstest.Valid(t)
	host := tlstest.Serve(t, server.Demanding(client), http.NotFoundHandler())
	old := server.Demanding(client)
	old.MaxVersion = tls.VersionTLS12
	nginx := tlstest.Serve(t, server.Server(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<html>No required SSL certificate was sent</html>", http.StatusBadRequest)
	}))
	both := filepath.Join(t.TempDir(), "both.pem")
	write := func(parts ...[]byte) {
		if err := os.WriteFile(both, bytes.Join(parts, nil), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	load := func(cert, key string) Config {
		config, err := TLSFiles{CA: server.CertFile, ClientCert: cert, ClientKey: key}.Load()
		if err != nil {
			t.Fatal(err)
		}
		return Config{TLS: config, Help: Help{ClientCert: "with a flag"}}
	}
	const give = "client certificate: give one with a flag"
	wantText(t, "none", lookUp(t, host, load("", "")), "it wants a "+give)
	wantText(t, "none, by TLS 1.2", lookUp(t, tlstest.Serve(t, old, nil), load("", "")), give)
	wantText(t, "none, at nginx", lookUp(t, nginx, load("", "")), give)
	wantText(t, "two files", lookUp(t, host, load(client.CertFile, client.KeyFile)), "not found")

	write(stranger.CertPEM, stranger.KeyPEM)
	renewed := load(both, "")
	wantText(t, "another authority", lookUp(t, host, renewed), "from an authority that it trusts")
	write(client.CertPEM, client.KeyPEM)
	wantText(t, "renewed", lookUp(t, host, renewed), "not found")
	write(stranger.CertPEM, client.KeyPEM)
	wantText(t, "half renewed", lookUp(t, host, renewed), "not found")

	for want, files := range map[string]TLSFiles{
		"has no certificate":      {ClientKey: client.KeyFile},
		"does not match":          {ClientCert: client.CertFile, ClientKey: stranger.KeyFile},
		"certificate and its key": {ClientCert: client.CertFile},
		"client key: ":            {ClientCert: client.CertFile, ClientKey: both + ".missing"},
	} {
		_, err := files.Load()
		wantText(t, "wrong files", err, want)
	}
}
