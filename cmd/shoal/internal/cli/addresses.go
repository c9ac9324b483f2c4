package cli

import (
	"fmt"
	"net/url"
	"strings"
)

// ReachHelp describes the flag --reach.
const ReachHelp = "HOST[:PORT]=http(s)://HOST[:PORT]: another address for a registry, for OSS or for ACR's OpenAPI (repeatable)"

// ParseReach returns the addresses in the values of --reach, by HOST[:PORT].
func ParseReach(values []string) (map[string]string, error) {
	all := map[string]string{}
	for _, value := range values {
		host, address, _ := strings.Cut(value, "=")
		u, err := url.Parse(address)
		if host == "" || err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.User != nil {
			return nil, fmt.Errorf("--reach %q: want HOST[:PORT]=http(s)://HOST[:PORT]", value)
		}
		all[host] = u.Scheme + "://" + u.Host
	}
	return all, nil
}

// ParseMirrors returns HOST:PORT for each value of --mirror.
func ParseMirrors(addresses []string, plaintext bool) (hosts []string, err error) {
	scheme := "https"
	if plaintext {
		scheme = "http"
	}
	for _, address := range addresses {
		u, err := url.Parse(address)
		if err != nil || u.Scheme != scheme || u.Host == "" {
			return nil, fmt.Errorf("--mirror %q: want %s://HOST:PORT", address, scheme)
		}
		hosts = append(hosts, u.Host)
	}
	return hosts, nil
}
