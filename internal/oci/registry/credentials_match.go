package registry

import (
	"cmp"
	"net"
	"path"
	"slices"
	"strings"

	"oras.land/oras-go/v2/registry/remote/credentials"
)

// dockerHubHost is the host to which requests for Docker Hub are sent.
const dockerHubHost = "registry-1.docker.io"

// SameHost reports whether two values of HOST[:PORT] name the same registry.
func SameHost(a, b string) bool { return canonicalHost(a) == canonicalHost(b) }

func canonicalHost(host string) string {
	host = strings.ToLower(host)
	if host == "docker.io" || host == "index.docker.io" { // as in references, and as docker logs in
		return dockerHubHost
	}
	return host
}

// loginScope says for which images a login is meant. The rules are the kubelet's (Kubernetes,
// pkg/credentialprovider/keyring.go).
type loginScope struct {
	key  string // as the user wrote it
	host string // with the port; each label may have wildcards
	path string // without a slash at the beginning
}

func parseScope(key string) loginScope {
	rest := strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://")
	host, prefix, _ := strings.Cut(rest, "/")
	if version, after, _ := strings.Cut(prefix, "/"); version == "v1" || version == "v2" {
		prefix = after
	}
	return loginScope{key, canonicalHost(host), prefix}
}

func (s loginScope) matchesHost(host string) bool {
	if s.host == host {
		return true
	}
	patterns, wantPort := splitHost(s.host)
	labels, port := splitHost(host)
	return port == wantPort && slices.EqualFunc(patterns, labels, func(pattern, label string) bool {
		matches, err := path.Match(pattern, label)
		return err == nil && matches && !strings.Contains(pattern, "[") // an IPv6 address
	})
}

func splitHost(address string) (labels []string, port string) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	return strings.Split(host, "."), port
}

// bestLogin returns the key of the login for a repository.
//
// The kubelet tries all logins that match. Shoal sends one, so it prefers a path that ends at a
// slash: for HOST/redwood/m, it takes HOST rather than HOST/red. If none matches, the only login of
// the host counts whatever its path is, because docker's clients ignore paths.
func bestLogin(keys []string, host, repository string) (key string, ok bool) {
	host = canonicalHost(host)
	var whole, partial, others []loginScope
	for _, key := range keys {
		switch s := parseScope(key); {
		case !s.matchesHost(host):
		case s.path == "" || strings.HasPrefix(repository+"/", strings.TrimRight(s.path, "/")+"/"):
			whole = append(whole, s)
		case strings.HasPrefix(repository, s.path):
			partial = append(partial, s)
		case s.host == host:
			others = append(others, s)
		}
	}
	switch {
	case len(whole) > 0:
		return slices.MaxFunc(whole, compareScopes).key, true
	case len(partial) > 0:
		return slices.MaxFunc(partial, compareScopes).key, true
	case len(others) == 1:
		return others[0].key, true
	}
	return "", false
}

// compareScopes sorts the more specific of two matching scopes last.
func compareScopes(a, b loginScope) int {
	return cmp.Or(
		strings.Compare(a.host, b.host), // '*' sorts before all characters of a host name
		cmp.Compare(len(a.path), len(b.path)),
		cmp.Compare(b.spelling(), a.spelling()),
		strings.Compare(a.key, b.key),
	)
}

// spelling is 0 for the key that `docker login` writes. Other spellings may hold an old password.
func (s loginScope) spelling() int {
	if s.key == credentials.ServerAddressFromHostname(s.host) {
		return 0
	}
	return 1
}
