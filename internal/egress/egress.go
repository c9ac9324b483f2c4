// Package egress has the one rule for proxies. Every client of a server outside of Shoal calls it: those of registries,
// buckets, model hubs, token services and API servers. Clients of Shoal's own components do not, and so take no proxy.
//
// A request takes the proxy of HTTPS_PROXY or HTTP_PROXY, or else that of ALL_PROXY, unless NO_PROXY names its host.
// The variables may also be in lower case. Errors name the proxy and its variable, but never its login.
package egress

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpproxy"
)

// route is the proxy that a request takes.
type route struct {
	proxy    *url.URL // nil for a direct connection
	variable string   // the variable that names the proxy, or ""
}

// String returns text such as "the proxy http://proxy.example.com:3128 in HTTPS_PROXY". It leaves out the user, too,
// because some proxies take a token as the user.
func (r route) String() string {
	text := "the proxy " + r.proxy.Scheme + "://" + r.proxy.Host
	if r.variable != "" {
		text += " in " + r.variable
	}
	return text
}

// Proxy returns the proxy for a request, or nil. It has the type of http.Transport.Proxy. The error is a *ProxyError.
func Proxy(req *http.Request) (*url.URL, error) {
	r, err := routeTo(req.URL)
	if r.proxy != nil && r.proxy.Scheme == "socks5h" {
		r.proxy.Scheme = "socks5" // Go lets the proxy resolve names in both cases, and client-go knows only this one
	}
	return r.proxy, err
}

// IsConfigured reports whether any request can take a proxy.
func IsConfigured() bool {
	_, value := lookup("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY")
	return value != ""
}

// routeTo applies the rule. A variable that cannot be used fails only the requests that would take its proxy.
func routeTo(target *url.URL) (route, error) {
	variable, value := lookup(strings.ToUpper(target.Scheme)+"_PROXY", "ALL_PROXY")
	if value == "" || isNearby(target.Hostname()) || isExcepted(target) {
		return route{}, nil
	}
	proxy, err := parseProxy(value)
	if err != nil {
		return route{}, &ProxyError{text: fmt.Sprintf("%s names no usable proxy: %v; "+
			"set it to an address such as http://proxy.example.com:3128, or unset it", variable, err)}
	}
	return route{proxy, variable}, nil
}

// lookup returns the first of the variables that has a value. Upper case goes before lower case, as in net/http.
func lookup(names ...string) (name, value string) {
	for _, upper := range names {
		for _, name := range []string{upper, strings.ToLower(upper)} {
			if value := strings.TrimSpace(os.Getenv(name)); value != "" {
				return name, value
			}
		}
	}
	return "", ""
}

// isNearby reports whether a host has a meaning only for this machine or its cluster. A proxy would answer with the
// credentials of its own machine in place of a metadata service.
func isNearby(host string) bool {
	ip, err := netip.ParseAddr(host)
	isMetadata := err == nil && (ip.IsLinkLocalUnicast() || IsMetadata(ip))
	isOwnAPIServer := strings.EqualFold(host, os.Getenv("KUBERNETES_SERVICE_HOST"))
	return isMetadata || isOwnAPIServer || host == "metadata.google.internal"
}

// isExcepted reports whether a host is on loopback, or NO_PROXY names it.
func isExcepted(target *url.URL) bool {
	const anyProxy = "http://proxy.invalid"
	_, exceptions := lookup("NO_PROXY")
	rule := httpproxy.Config{HTTPProxy: anyProxy, HTTPSProxy: anyProxy, NoProxy: exceptions}
	proxy, _ := rule.ProxyFunc()(target) // it fails only in a CGI script
	return proxy == nil
}

// parseProxy reads [SCHEME://][USER:PASSWORD@]HOST[:PORT]. Its errors quote nothing, because in a malformed address,
// any part may belong to the password.
func parseProxy(value string) (*url.URL, error) {
	if !strings.Contains(value, "://") {
		value = "http://" + value
	}
	u, err := url.Parse(value)
	// In http://me:12/3@proxy, the host is "me:12", and the path has the rest.
	cutsLogin := err == nil && strings.Contains(u.EscapedPath()+u.RawQuery+u.EscapedFragment(), "@")
	switch {
	case err != nil, cutsLogin:
		return nil, errors.New("it is no URL, or its login has special characters without percent-encoding")
	case u.Hostname() == "":
		return nil, errors.New("it has no host")
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "0"), 10, 16); err != nil {
		return nil, errors.New("its port is above 65535")
	}
	switch u.Scheme {
	case "http", "https", "socks5", "socks5h":
		return &url.URL{Scheme: u.Scheme, User: u.User, Host: u.Host}, nil
	}
	return nil, errors.New("it does not begin with http://, https://, socks5:// or socks5h://")
}

// bypassAdvice says how to reach HOST[:PORT] without the proxy.
func bypassAdvice(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	variable, _ := lookup("NO_PROXY") // a new NO_PROXY would hide the entries of no_proxy
	return fmt.Sprintf("add %s to %s", host, cmp.Or(variable, "NO_PROXY"))
}
