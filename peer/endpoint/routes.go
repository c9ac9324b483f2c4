package endpoint

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// This file lets containerd get tokens for the endpoint, and notices if it gets none.
//
// From 2.0.15, 2.3.9 and 2.4.4, a host of hosts.toml may send containerd only to public addresses, and to those of its
// own range (containerd/docs/destination-policy.md). So an endpoint on loopback cannot name a token service on a private
// address. Such a registry gets a route: a further host, at the node's own address in the same range. There, containerd
// follows exactly what it would follow from the registry itself.
//
// containerd reads hosts.toml twice in a pull: to resolve the name with HEAD, and to download with GET (containerd,
// core/remotes/docker/config/hosts.go, UpdateHostClient). A route is written before the HEAD is answered, so that it
// serves the first pull too.

const (
	// tokenTime is how long containerd may take to come back with a token.
	tokenTime = 10 * time.Second
	// fallbackTime is for how long after a token a download without one is no sign of a problem. After an error at its
	// route, containerd also tries loopback. That error can take as long as patience.
	fallbackTime = time.Minute
	// maxTokenRegistries limits the registries that are followed.
	maxTokenRegistries = 256
)

// RoutesConfig says how the endpoint gets further addresses. With the zero value, it gets none.
type RoutesConfig struct {
	// Addresses are those of NodeAddresses. If there are any, all other fields are required.
	Addresses []netip.Addr
	// Lookup is net.Resolver.LookupNetIP.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// Listen serves h at one of Addresses for as long as the endpoint runs. It returns https://IP:PORT.
	Listen func(ip netip.Addr, h http.Handler) (address string, err error)
	// Write is Watch.WriteRoutes.
	Write func()
}

// Routes knows by which address containerd gets the tokens of each registry to the endpoint.
type Routes struct {
	cfg   RoutesConfig
	serve func(w http.ResponseWriter, r *http.Request, at *listener)

	mu         sync.Mutex
	listeners  map[netip.Addr]*listener
	registries map[string]*tokenRegistry
}

// listener is the endpoint at an address of the node. nil stands for loopback.
type listener struct {
	address string
	reached bool // containerd has sent a request here
}

// tokenRegistry is a registry that has asked for a token.
type tokenRegistry struct {
	route *listener
	// onLoopback means that tokens arrive without a route, and unreached that containerd has not reached its route.
	onLoopback, unreached bool
	// lastToken is when a token has arrived. waiting is since when a download has lacked one, or zero.
	lastToken, waiting time.Time
	remedy             string // for the case that no token arrives
}

// admit is called first for each request. It reports whether the registry is served at this address.
func (rs *Routes) admit(registry string, r *http.Request, at *listener) bool {
	rs.mu.Lock()
	reg := rs.registries[registry]
	admitted := at == nil || reg != nil && reg.route == at
	if at != nil {
		at.reached = true
	}
	hasToken := admitted && reg != nil && r.Header.Get("Authorization") != ""
	isRouteNeedless := hasToken && at == nil && reg.route != nil
	if hasToken {
		reg.lastToken, reg.waiting = time.Now(), time.Time{}
		if at == nil {
			reg.onLoopback, reg.route = true, nil
		}
	}
	rs.mu.Unlock()
	if isRouteNeedless { // before the download begins: a proxy may be in the way of the route
		rs.cfg.Write()
	}
	return admitted
}

// noteChallenge is called before containerd gets a challenge for a request without a token.
func (rs *Routes) noteChallenge(registry string, r *http.Request, challenge string) {
	if r.Method == http.MethodHead {
		rs.prepare(r.Context(), registry, challenge)
		return
	}
	// A wrong password ends a pull before its first GET. So containerd has a login that works.
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if reg := rs.registries[registry]; reg != nil && reg.waiting.IsZero() && time.Since(reg.lastToken) > fallbackTime {
		reg.waiting = time.Now()
	}
}

// prepare gives a registry a route, if it may need one and can have one.
func (rs *Routes) prepare(ctx context.Context, registry, challenge string) {
	rs.mu.Lock()
	reg := rs.registries[registry]
	if reg == nil && len(rs.registries) < maxTokenRegistries && CheckRegistry(registry) == nil {
		reg = &tokenRegistry{}
		rs.registries[registry] = reg
	}
	isSettled := reg == nil || reg.onLoopback || reg.unreached
	hasRoute := reg != nil && reg.route != nil
	rs.mu.Unlock()
	if isSettled {
		return
	}
	if !hasRoute {
		ip, remedy := rs.cfg.chooseAddress(ctx, registry, realmOf(challenge))
		hasRoute = rs.setRoute(reg, ip, remedy)
	}
	if hasRoute { // another request may have set the route, and not written it yet
		rs.cfg.Write()
	}
}

// setRoute lets the endpoint listen at ip, if that is valid. It reports whether the registry has a route then.
func (rs *Routes) setRoute(reg *tokenRegistry, ip netip.Addr, remedy string) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	reg.remedy = remedy
	if !ip.IsValid() {
		return false
	}
	if rs.listeners[ip] == nil {
		at := &listener{}
		var err error
		at.address, err = rs.cfg.Listen(ip, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { rs.serve(w, r, at) }))
		if err != nil {
			reg.remedy = fmt.Sprintf("The peer cannot listen at the node's address (%v): free that port, or restart the peer "+
				"if the address has changed", err)
			return false
		}
		rs.listeners[ip] = at
	}
	reg.route, reg.waiting = rs.listeners[ip], time.Time{}
	return true
}

// realmPattern finds the address of the token service in a challenge (RFC 6750, section 3).
var realmPattern = regexp.MustCompile(`(?i)[\s,]realm\s*=\s*"?([^\s",]+)`)

// realmOf returns the scheme and host of the token service. They are empty if the challenge has none.
func realmOf(challenge string) url.URL {
	const maxHost = 260 // a name and a port
	if found := realmPattern.FindStringSubmatch(challenge); found != nil {
		if u, err := url.Parse(found[1]); err == nil && len(u.Host) <= maxHost {
			return url.URL{Scheme: u.Scheme, Host: u.Host}
		}
	}
	return url.URL{}
}

const withoutPolicy = `set enforce_destination_policy = false in [plugins."io.containerd.transfer.v1.local"] and ` +
	`enforce_local_pull_destination_policy = false in [plugins."` + criImages + `"], and restart containerd. ` +
	`That turns the policy off for all registries`

// chooseAddress returns the address for the route of a registry, if there is one. The remedy is for the case that
// containerd brings no token.
func (c *RoutesConfig) chooseAddress(ctx context.Context, registry string, realm url.URL) (_ netip.Addr, remedy string) {
	if realm.Scheme == "http" {
		return netip.Addr{}, fmt.Sprintf("containerd's destination policy forbids the way from Shoal to the token service %s, "+
			"which has no TLS: give it HTTPS, or %s", realm.Host, withoutPolicy)
	}
	remedy = "containerd's log says why. If it does not trust the token service " + realm.Host + ", name its authority in the " +
		"registry's folder, because skip_verify and client certificates do not apply to Shoal's host. If the log names the " +
		"destination policy, give registry, token service and node private addresses, or " + withoutPolicy
	if len(c.Addresses) == 0 {
		return netip.Addr{}, remedy
	}
	needed := c.rangeOfHost(ctx, realm.Hostname())
	ip, has := addressIn(needed, c.Addresses)
	// Through a route, a registry outside the range could send containerd to addresses that the policy protects.
	if !has || c.rangeOfHost(ctx, (&url.URL{Host: registry}).Hostname()) != needed {
		return netip.Addr{}, remedy
	}
	return ip, remedy
}

// addresses returns the routes by registry. rs may be nil.
func (rs *Routes) addresses() map[string]string {
	if rs == nil {
		return nil
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	all := map[string]string{}
	for name, reg := range rs.registries {
		if reg.route != nil {
			all[name] = reg.route.address
		}
	}
	return all
}

// review returns a problem if downloads have gone past the endpoint for lack of a token. It lasts until a token arrives.
// review also takes back routes that containerd does not reach, because they may delay each request. rs may be nil.
func (rs *Routes) review(now time.Time) []Problem {
	if rs == nil {
		return nil
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	var names []string
	for _, name := range slices.Sorted(maps.Keys(rs.registries)) {
		reg := rs.registries[name]
		if reg.waiting.IsZero() || now.Sub(reg.waiting) < tokenTime {
			continue
		}
		names = append(names, name)
		reg.onLoopback = false // containerd may have been upgraded
		if reg.route != nil && !reg.route.reached {
			reg.remedy = fmt.Sprintf("Its destination policy needs the peer at %s, which containerd does not reach: add that "+
				"address to containerd's NO_PROXY, allow it in the node's firewall, and restart the peer", reg.route.address)
			reg.route, reg.unreached = nil, true
		}
	}
	if len(names) == 0 {
		return nil
	}
	const shown = 3 // an Event has at most 1024 bytes
	return []Problem{{
		Reason: ReasonToken, folders: strings.Join(names, "/"),
		Message: fmt.Sprintf("containerd pulls private images of %s without Shoal, because it gets no "+
			"token for the peer. %s",
			strings.Join(names[:min(shown, len(names))], ", "), rs.registries[names[0]].remedy),
	}}
}
