package modeluse

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file gives a sidecar the way to a model hub that its container has had.

var (
	// plainProxies would also get the requests to the sidecar, with their tokens.
	plainProxies = []string{"HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"}
	noProxy      = []string{"NO_PROXY", "no_proxy"}
	// authorities name the certificates that Python's clients trust.
	authorities = []string{"SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"}
)

func (cl client) networkVariables() []string {
	return slices.Concat([]string{cl.endpoint}, cl.otherAddresses, []string{"HTTPS_PROXY", "https_proxy"}, plainProxies, noProxy, authorities)
}

// mayHaveProxy reports whether the container's spec can name a proxy for plain HTTP. Only then does admission set
// NO_PROXY, which replaces that of the image.
func (c *container) mayHaveProxy() bool {
	return len(c.EnvFrom) > 0 || slices.ContainsFunc(plainProxies, func(name string) bool { return c.variable(name) != nil })
}

// CheckProxy returns an error if clients with these variables would send the requests for a sidecar to a proxy.
func CheckProxy(getenv func(string) string) error {
	hosts := strings.ReplaceAll(cmp.Or(getenv("no_proxy"), getenv("NO_PROXY")), " ", "")
	for _, name := range plainProxies {
		if getenv(name) != "" && withLoopback(hosts) != hosts {
			return fmt.Errorf("the image sets %s, so the container would send its token for this endpoint to that proxy: "+
				"add %s to the image's NO_PROXY, or repeat both variables in the container's env", name, loopback)
		}
	}
	return nil
}

// useEndpoint leads the clients of c to a port on loopback, past any proxy.
func (c *container) useEndpoint(client client, port int32) {
	endpoint := corev1.EnvVar{Name: client.endpoint, Value: endpointURL(port)}
	if own := c.variable(client.endpoint); own != nil {
		*own = endpoint
	} else {
		c.set(endpoint.Name, endpoint.Value)
	}
	isSet := func(name string) bool { return c.variable(name) != nil }
	if !c.mayHaveProxy() {
		return
	}
	for _, name := range noProxy {
		if own := c.variable(name); own != nil && own.ValueFrom == nil {
			own.Value = withLoopback(own.Value)
			continue
		}
		// Clients read only one of the two spellings. The kubelet leaves an undefined reference as it
		// is, and that matches no host.
		var hosts []string
		for _, other := range noProxy {
			if len(c.EnvFrom) > 0 || isSet(other) {
				hosts = append(hosts, "$("+other+")")
			}
		}
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: strings.Join(append(hosts, loopback), ",")})
	}
}

func withLoopback(hosts string) string {
	if hosts == "*" || slices.Contains(strings.Split(hosts, ","), loopback) {
		return hosts
	}
	return strings.TrimPrefix(hosts+","+loopback, ",")
}
