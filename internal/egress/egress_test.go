package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/proxytest"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRule sends no request.
func TestRule(t *testing.T) {
	const secure, plain = "https://hub.test/a", "http://hub.test/a"
	for name, c := range map[string]struct {
		env, target string
		want        string // the proxy, or the beginning of the error
	}{
		"no variable":               {"", secure, ""},
		"HTTPS":                     {"HTTPS_PROXY=http://a:1 HTTP_PROXY=http://b:1 ALL_PROXY=http://c:1", secure, "http://a:1"},
		"HTTP":                      {"HTTPS_PROXY=http://a:1 HTTP_PROXY=http://b:1 ALL_PROXY=http://c:1", plain, "http://b:1"},
		"only the other scheme":     {"HTTP_PROXY=http://b:1", secure, ""},
		"all, for HTTPS":            {"HTTP_PROXY=http://b:1 ALL_PROXY=http://c:1", secure, "http://c:1"},
		"all, for HTTP":             {"HTTPS_PROXY=http://a:1 all_proxy=http://c:1", plain, "http://c:1"},
		"lower case before all":     {"https_proxy=http://a:1 ALL_PROXY=http://c:1", secure, "http://a:1"},
		"upper case first":          {"https_proxy=http://a:1 HTTPS_PROXY=http://b:1", secure, "http://b:1"},
		"no scheme":                 {"ALL_PROXY=me:secret@c:1", secure, "http://me:secret@c:1"},
		"SOCKS":                     {"ALL_PROXY=socks5h://c:1/", secure, "socks5://c:1"},
		"an exception":              {"ALL_PROXY=http://c:1 NO_PROXY=other,.test", secure, ""},
		"an exception, lower case":  {"ALL_PROXY=http://c:1 no_proxy=hub.test:443", secure, ""},
		"an exception for a range":  {"ALL_PROXY=http://c:1 NO_PROXY=10.0.0.0/8", "https://10.1.2.3", ""},
		"an exception for all":      {"ALL_PROXY=http://c:1 NO_PROXY=*", secure, ""},
		"another exception":         {"ALL_PROXY=http://c:1 NO_PROXY=b.test", secure, "http://c:1"},
		"loopback":                  {"ALL_PROXY=http://c:1", "http://[::1]:5000", ""},
		"a metadata service":        {"HTTP_PROXY=http://c:1", "http://169.254.169.254/", ""},
		"that of Alibaba Cloud":     {"ALL_PROXY=http://c:1", "http://100.100.100.200/", ""},
		"that of AWS, by IPv6":      {"ALL_PROXY=http://c:1", "http://[fd00:ec2::254]/", ""},
		"the own API server":        {"HTTPS_PROXY=http://c:1 KUBERNETES_SERVICE_HOST=10.96.0.1", "https://10.96.0.1:443", ""},
		"SOCKS4":                    {"all_proxy=socks4://c:1", secure, "all_proxy names no usable proxy: it does not begin"},
		"no host":                   {"HTTPS_PROXY=http://me:secret@:1", secure, "HTTPS_PROXY names no usable proxy: it has no host"},
		"a high port":               {"HTTPS_PROXY=c:65536", secure, "HTTPS_PROXY names no usable proxy: its port"},
		"a percent in the password": {"HTTPS_PROXY=http://me:secret%@c:1", secure, "HTTPS_PROXY names no usable proxy: it is no URL"},
		"a slash in the password":   {"HTTPS_PROXY=http://secret:1/2@c:1", secure, "HTTPS_PROXY names no usable proxy: it is no URL"},
		"unusable, but not needed":  {"HTTPS_PROXY=http://a:1 ALL_PROXY=socks4://c:1", secure, "http://a:1"},
		"unusable, but excepted":    {"ALL_PROXY=socks4://c:1 NO_PROXY=hub.test", secure, ""},
	} {
		t.Run(name, func(t *testing.T) {
			proxytest.Setenv(t, strings.Fields(c.env)...)
			proxy, err := Proxy(httptest.NewRequestWithContext(t.Context(), http.MethodGet, c.target, nil))
			switch {
			case err != nil:
				if c.want == "" || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
					t.Errorf("%v, want %q", err, c.want)
				}
			case proxy == nil && c.want != "", proxy != nil && proxy.String() != c.want:
				t.Errorf("proxy %v, want %q", proxy, c.want)
			}
		})
	}
}

func get(t *testing.T, server tlstest.Cert, address string) error {
	base := Follow(&http.Transport{TLSClientConfig: &tls.Config{RootCAs: server.Pool()}, DisableKeepAlives: true})
	req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, proxytest.Rename(address, "registry.test"), nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: Transport{Base: base}}).Do(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

func TestErrorsNameTheProxy(t *testing.T) {
	cert := tlstest.Valid(t)
	secure := "https://" + tlstest.Serve(t, cert.Server(), http.NotFoundHandler())
	untrusted := "https://" + tlstest.Serve(t, tlstest.Valid(t).Server(), http.NotFoundHandler())
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	const closed = "127.0.0.1:1"
	open, socks := "http://"+proxytest.Start(t, 0).Addr, "socks5h://"+proxytest.StartSOCKS(t).Addr
	refusing := func(status int) string { return "http://" + proxytest.Start(t, status).Addr }
	for name, c := range map[string]struct {
		proxy, target string
		want          string // "" for success
		atProxy       bool
	}{
		"a tunnel":              {open, secure, "", false},
		"plain HTTP":            {open, plain.URL, "", false},
		"SOCKS":                 {socks, secure, "", false},
		"SOCKS, for plain HTTP": {socks, plain.URL, "", false},
		"no proxy there":        {"http://" + closed, secure, "check its address, and that it runs, or add registry.test to no_proxy", true},
		"a proxy without TLS":   {strings.Replace(open, "http", "https", 1), secure, "cannot be used: tls", true},
		"a forbidden tunnel":    {refusing(403), secure, "(403 Forbidden); check its rules", true},
		"a tunnel needs login":  {refusing(407), secure, "give it a valid login", true},
		"a request needs login": {refusing(407), plain.URL, "give it a valid login", true},
		"no server":             {open, "https://" + closed, "(502 Bad Gateway); check that it reaches", true},
		"no server, by SOCKS":   {socks, "https://" + closed, "does not connect to registry.test:1", true},
		"an unknown authority":  {open, untrusted, "unknown authority", false},
		"a server without TLS":  {open, strings.Replace(plain.URL, "http", "https", 1), http.ErrSchemeMismatch.Error(), false},
	} {
		t.Run(name, func(t *testing.T) {
			proxytest.Setenv(t, "all_proxy="+strings.Replace(c.proxy, "://", "://secret:secret@", 1), "no_proxy=other")
			err := get(t, cert, c.target)
			if (err == nil) != (c.want == "") {
				t.Fatalf("error %v, want %q", err, c.want)
			}
			if err == nil {
				return
			}
			text := err.Error()
			names := strings.Count(text, "the proxy "+c.proxy+" in all_proxy") == 1
			if !names || !strings.Contains(text, c.want) || strings.Contains(text, "secret") {
				t.Errorf("%s\nwant the proxy without its login, and %q", text, c.want)
			}
			if _, atProxy := errors.AsType[*ProxyError](err); atProxy != c.atProxy {
				t.Errorf("%v is a ProxyError: %v", err, atProxy)
			}
			if again := Mention(text, "https://registry.test"); again != text {
				t.Errorf("named twice: %s", again)
			}
		})
	}
}

// TestCausesStayVisible: callers decide by the cause whether they try again.
func TestCausesStayVisible(t *testing.T) {
	r := route{&url.URL{Scheme: "http", Host: "c:1"}, "ALL_PROXY"}
	timeout := &url.Error{Err: r.explain("hub.test", &net.OpError{Op: "proxyconnect", Err: os.ErrDeadlineExceeded})}
	if !timeout.Timeout() || !retry.Transient(timeout) {
		t.Errorf("%v is no timeout", timeout)
	}
	if err := r.explain("hub.test", context.Canceled); !retry.Ended(err) {
		t.Errorf("%v hides the end of the context", err)
	}
}

func TestMention(t *testing.T) {
	proxytest.Setenv(t, "HTTP_PROXY=me:secret@c:1", "NO_PROXY=near.test")
	for address, want := range map[string]string{
		"http://far.test":  "403 (through the proxy http://c:1 in HTTP_PROXY)",
		"https://far.test": "403", "http://near.test": "403", "": "403",
	} {
		if got := Mention("403", address); got != want {
			t.Errorf("%q: %q, want %q", address, got, want)
		}
	}
}

// FuzzParseProxy: whatever characters a login has, only the host that follows it is shown.
func FuzzParseProxy(f *testing.F) {
	for _, login := range []string{"me:secret", "me:1/2", "me:1#2", "me:1?2", "me@corp:p@ss", "me:%zz", "a://b"} {
		f.Add(login)
	}
	f.Fuzz(func(t *testing.T, login string) {
		for _, scheme := range []string{"", "socks5://"} {
			proxy, err := parseProxy(scheme + login + "@proxy.test:3128")
			if err == nil && proxy.Host != "proxy.test:3128" {
				t.Errorf("%q is shown as %s", login, route{proxy: proxy})
			}
		}
	})
}
