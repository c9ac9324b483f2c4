package endpoint_test

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/peer/endpoint"
)

// These tests have no sockets, because a machine need not have a private address. Package pulls has the real containerd.

const privateRoute, sharedRoute = "https://10.0.0.5:7073", "https://100.64.0.5:7073"

// routedNode is a node with the addresses 10.0.0.5 and 100.64.0.5. All its registries want tokens.
type routedNode struct {
	*node
	root, challenge string
	watch           *endpoint.Watch
	handlers        map[string]http.Handler // by address
	listenErr       error
	stop            func()
}

// ClientManifest implements endpoint.Node.
func (n *routedNode) ClientManifest(_ context.Context, _, _, _, authorization string) (pullapi.Manifest, bool, error) {
	if authorization == "" {
		return n.manifest, false, &mirrorclient.ChallengeError{Challenge: n.challenge}
	}
	return n.manifest, true, nil
}

func lookUp(_ context.Context, _, host string) (all []netip.Addr, err error) {
	names := map[string]string{"private.test": "10.1.0.1 fd00::1", "shared.test": "100.103.0.1", "mixed.test": "10.1.0.1 11.0.0.1"}
	for address := range strings.FieldsSeq(cmp.Or(names[host], host)) {
		ip, err := netip.ParseAddr(address)
		if err != nil {
			return nil, err
		}
		all = append(all, ip)
	}
	return all, nil
}

// startRouted needs synctest.
func startRouted(t *testing.T, realm string, existing files) *routedNode {
	t.Helper()
	n := &routedNode{node: newNode(t), root: t.TempDir(), challenge: `Bearer realm="` + realm + `/token",service="r"`}
	files{configFile: plainConfig}.create(t, n.root)
	existing.create(t, n.root)
	n.watch = &endpoint.Watch{File: configFile, Dir: endpoint.Auto, Root: n.root}
	e, errNew := endpoint.New(endpoint.Config{Node: n, Routes: endpoint.RoutesConfig{
		Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("100.64.0.5")},
		Lookup:    lookUp, Write: n.watch.WriteRoutes,
		Listen: func(ip netip.Addr, h http.Handler) (string, error) {
			n.handlers["https://"+ip.String()+":7073"] = h
			return "https://" + ip.String() + ":7073", n.listenErr
		},
	}})
	id, errID := endpoint.CreateIdentity(net.IPv4(127, 0, 0, 1))
	if err := errors.Join(errNew, errID); err != nil {
		t.Fatal(err)
	}
	n.handlers = map[string]http.Handler{address: e}
	n.watch.Target = &endpoint.Target{Address: address, Identity: id, Routes: e.Routes()}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { _ = n.watch.Run(ctx) }() // without a Registerer, it has no error
	synctest.Wait()
	n.stop = func() { cancel(); synctest.Wait() }
	t.Cleanup(n.stop)
	return n
}

// ask requests a manifest, and returns the status, or 0 if the connection is aborted.
func (n *routedNode) ask(at, method, registry, authorization string) (status int) {
	defer func() {
		if cause := recover(); cause != nil && cause != any(http.ErrAbortHandler) {
			panic(cause)
		}
	}()
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(context.Background(), method, "/v2/app/manifests/v1?ns="+registry, nil)
	r.Header.Set("Authorization", authorization)
	n.handlers[at].ServeHTTP(w, r)
	return w.Code
}

// hosts returns the hosts in a folder, in order.
func (n *routedNode) hosts(t *testing.T, folder string) (all []string) {
	t.Helper()
	text := filesIn(t, n.root)[certsDir+"/"+folder+"/hosts.toml"]
	for _, found := range regexp.MustCompile(`\[host\."(.*)"]`).FindAllStringSubmatch(text, -1) {
		all = append(all, found[1])
	}
	return all
}

// problem returns the messages after containerd has had time to bring a token.
func (n *routedNode) problem() string {
	time.Sleep(15 * time.Second)
	synctest.Wait()
	return messages(n.watch)
}

func TestWhichRegistriesGetRoutes(t *testing.T) {
	for name, c := range map[string]struct{ registry, realm, route string }{
		"private":                  {"private.test", "https://private.test", privateRoute},
		"addresses and ports":      {"192.168.0.1:8443", "https://[fd00::2]:444", privateRoute},
		"a cloud's shared range":   {"shared.test", "https://shared.test", sharedRoute},
		"a public token service":   {"private.test", "https://11.0.0.1", ""},
		"a public registry":        {"11.0.0.1", "https://private.test", ""},
		"a partly public registry": {"mixed.test", "https://private.test", ""},
		"two ranges":               {"private.test", "https://shared.test", ""},
		"an unknown name":          {"unknown.test", "https://private.test", ""},
		"no TLS":                   {"private.test", "http://private.test", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startRouted(t, c.realm, nil)
				if status := n.ask(address, http.MethodHead, c.registry, ""); status != http.StatusUnauthorized {
					t.Fatalf("status %d", status)
				}
				var want []string
				if c.route != "" {
					want = []string{c.route, address}
				}
				if got := n.hosts(t, c.registry); !slices.Equal(got, want) || len(n.handlers) != max(1, len(want)) {
					t.Errorf("hosts %q and %d listeners, want %q", got, len(n.handlers), want)
				}
				if got := n.hosts(t, endpoint.Default); !slices.Equal(got, []string{address}) {
					t.Errorf("other registries have the hosts %q", got)
				}
			})
		})
	}
}

// containerd would follow the endpoint to a service on loopback, but not the registry.
func TestChallengeDoesNotLeadIntoTheNode(t *testing.T) {
	for name, c := range map[string]struct {
		registry, realm string
		status          int
	}{
		"a public registry":      {"11.0.0.1", "https://127.0.0.1:10250", http.StatusNotFound},
		"a private one":          {"private.test", "https://[::1]", http.StatusNotFound},
		"in a second realm":      {"11.0.0.1", `https://11.0.0.1",realm="https://127.0.0.1`, http.StatusNotFound},
		"a registry on the node": {"127.0.0.1:5000", "https://127.0.0.1:5001", http.StatusUnauthorized},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if status := startRouted(t, c.realm, nil).ask(address, http.MethodHead, c.registry, ""); status != c.status {
					t.Errorf("status %d, want %d", status, c.status)
				}
			})
		})
	}
}

func TestRouteInFoldersOfOthers(t *testing.T) {
	const own, other = certsDir + "/private.test/", certsDir + "/_default/"
	for name, c := range map[string]struct {
		existing  files
		folder    string
		hosts     []string
		authority string // that Shoal's hosts have to name
	}{
		"none":         {files{}, "private.test", []string{privateRoute, address}, ""},
		"certificates": {files{own + "ca.crt": "x"}, "private.test", []string{privateRoute, address}, own + "ca.crt"},
		"a file": {
			files{own + "hosts.toml": "[host.'https://private.test']\nca = 'a.pem'\n"}, "private.test", []string{privateRoute, address}, "a.pem",
		},
		"a default": {files{other + "hosts.toml": "ca = ['/a.pem']\n"}, endpoint.Default, []string{address, privateRoute}, "/a.pem"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startRouted(t, "https://private.test", c.existing)
				n.ask(address, http.MethodHead, "private.test", "")
				passes()
				text := read(t, n.root+certsDir+"/"+c.folder+"/hosts.toml")
				if !slices.Equal(n.hosts(t, c.folder), c.hosts) || c.authority != "" && strings.Count(text, `, "`+c.authority+`"]`) != 2 {
					t.Errorf("hosts.toml:\n%s", text)
				}
				// A public registry must not send containerd to private addresses by the route of another one.
				if own, other := n.ask(privateRoute, http.MethodHead, "private.test", ""), n.ask(privateRoute, http.MethodHead, "11.0.0.1", ""); own != http.StatusUnauthorized || other != 0 {
					t.Errorf("the route answers its registry with %d, and another one with %d", own, other)
				}
				n.stop()
				uninstall(t, n.root, endpoint.Auto)
				original := t.TempDir()
				files{configFile: plainConfig}.create(t, original)
				c.existing.create(t, original)
				if got := filesIn(t, n.root); !maps.Equal(got, filesIn(t, original)) {
					t.Errorf("left: %q", got)
				}
			})
		})
	}
}

func TestPullsWithoutTokens(t *testing.T) {
	for name, c := range map[string]struct {
		realm string
		// requests has a letter for each request after the first HEAD. h is a HEAD, g a GET without a token, and t a GET
		// with one. Small letters go to loopback, and capitals to the route. At a dot, two minutes pass.
		requests string
		busy     bool
		routed   bool
		say      string
	}{
		"the route works":                         {requests: "GT", routed: true},
		"a fallback after an error":               {requests: "GTg", routed: true},
		"a wrong password, or a present image":    {requests: ".h.h", routed: true},
		"no policy":                               {requests: "thgt"},
		"containerd gets a policy":                {requests: "tgt.hg.h", routed: true},
		"a proxy is in the way":                   {requests: "g.h", say: "NO_PROXY"},
		"the token service is not trusted":        {requests: "Gg", routed: true, say: "name its authority"},
		"that is corrected":                       {requests: "Gg.GT", routed: true},
		"the port is taken":                       {requests: "g", busy: true, say: "free that port"},
		"no TLS":                                  {realm: "http://private.test", requests: "g", say: "give it HTTPS"},
		"a range that the registry does not have": {realm: "https://shared.test", requests: "g", say: "enforce_destination_policy = false"},
		"the policy is turned off":                {realm: "https://shared.test", requests: "g.ht"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startRouted(t, cmp.Or(c.realm, "https://private.test"), nil)
				if c.busy {
					n.listenErr = errors.New("address already in use")
				}
				for _, step := range "h" + c.requests {
					switch step {
					case '.':
						time.Sleep(2 * time.Minute)
					case 'h':
						n.ask(address, http.MethodHead, "private.test", "")
					default:
						at := map[bool]string{true: privateRoute, false: address}[step == 'G' || step == 'T']
						n.ask(at, http.MethodGet, "private.test", map[rune]string{'t': "Bearer good", 'T': "Bearer good"}[step])
					}
				}
				got := n.problem()
				if !strings.Contains(got, c.say) || (got == "") != (c.say == "") || len(got) > 1024 {
					t.Errorf("the problem is %q, want %q", got, c.say)
				}
				if routed := len(n.hosts(t, "private.test")) > 0; routed != c.routed {
					t.Errorf("the registry has a route: %t", routed)
				}
			})
		})
	}
}

func TestNodeAddressesPreferTheMainOne(t *testing.T) {
	main := netip.MustParseAddr("10.255.0.7")
	if got := endpoint.NodeAddresses(main); len(got) == 0 || len(got) > 2 || got[0] != main {
		t.Errorf("got %v", got)
	}
	for _, ip := range endpoint.NodeAddresses(netip.MustParseAddr("11.0.0.1")) {
		if ip.String() == "11.0.0.1" || ip.IsLoopback() {
			t.Errorf("%v needs no route", ip)
		}
	}
}

// FuzzChallenge: a message stays short, and has neither the password nor the query of a token service's address.
func FuzzChallenge(f *testing.F) {
	f.Add("https://user:hunter2@private.test")
	f.Add(`http://private.test/?key=hunter2`)
	f.Add(`http://private.test/?key=hunter2",realm=x`)
	f.Fuzz(func(t *testing.T, realm string) {
		synctest.Test(t, func(t *testing.T) {
			n := startRouted(t, realm, nil)
			isRelayed := n.ask(address, http.MethodHead, "private.test", "") == http.StatusUnauthorized
			n.ask(address, http.MethodGet, "private.test", "")
			got := n.problem()
			if isRelayed != (got != "") || len(got) > 1024 || strings.Contains(got, ":hunter2@") || strings.Contains(got, "?key=hunter2") {
				t.Errorf("the problem is %q", got)
			}
		})
	})
}
