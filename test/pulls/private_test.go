package pulls

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/endpoint"
)

const (
	login, password = "user", "hunter2"

	localPulls    = "[plugins.'io.containerd.cri.v1.images']\nuse_local_image_pull = true\n"
	withoutPolicy = "[plugins.'io.containerd.transfer.v1.local']\nenforce_destination_policy = false\n" +
		"[plugins.'io.containerd.cri.v1.images']\nenforce_local_pull_destination_policy = false\n"
)

// hasPolicy reports whether a containerd enforces a destination policy.
func hasPolicy(t *testing.T, program string) bool {
	t.Helper()
	return strings.Contains(configDump(t, program, map[string]string{configFile: "version = 2\n"}), "enforce_destination_policy")
}

// withTokens is the front of a registry that wants tokens, and issues them itself, as Harbor does.
func (r *region) withTokens() http.HandlerFunc {
	images := &httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
		p.SetURL(&url.URL{Scheme: "http", Host: r.registry.Addr().String()})
		if strings.HasPrefix(p.In.UserAgent(), "containerd") {
			p.Out.Header.Set(directHeader, "1")
		}
	}}
	return func(w http.ResponseWriter, req *http.Request) {
		_, given, _ := req.BasicAuth()
		switch isForToken := req.URL.Path == "/token"; {
		case isForToken && (given == password || req.PostFormValue("password") == password):
			fmt.Fprint(w, `{"token": "reader", "access_token": "reader"}`)
		case req.Header.Get("Authorization") == "Bearer reader":
			images.ServeHTTP(w, req)
		default:
			w.Header().Set("Www-Authenticate", `Bearer realm="https://`+req.Host+`/token",service="registry",scope="repository:app:pull"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
}

// privateSetup is a registry with a private authority, and the containerd that pulls from it.
type privateSetup struct {
	ip, settings string
	inDefault    bool // the authority is in the folder for all registries
	proxy        bool // containerd reaches all but the registry through a proxy, which refuses
}

// startPrivate starts a region for the registry, and returns the name of its image.
func startPrivate(t *testing.T, program string, s privateSetup) (r *region, reference string) {
	t.Helper()
	r = newBareRegion(t)
	front := startFrontAt(t, s.ip, r.withTokens())
	folder, proxy := front.address, ""
	if s.inDefault {
		folder = endpoint.Default
	}
	if s.proxy {
		refusing := httptest.NewServer(http.NotFoundHandler())
		t.Cleanup(refusing.Close)
		proxy = refusing.URL
	}
	authority := first + folder + "/ca.crt"
	r.containerd = startNode(t, program, proxy, map[string]string{
		configFile: "version = 2\n" + oldTable + oneDir + s.settings, authority: front.cert,
		"/login.json": fmt.Sprintf(`{"auths": {%q: {"username": %q, "password": %q}}}`, front.address, login, password),
	}, "NO_PROXY="+front.address)
	root := r.containerd.root
	t.Cleanup(r.Close)
	must(t, r.StartTracker(t.Context()))
	upstream := fmt.Sprintf("--upstream={name: %q, ca: %q, credentials: %q}", front.address, root+authority, root+"/login.json")
	r.run(r.NewMirror("mirror", upstream, "--keep-free=0"))
	r.peer = r.startPeer("peer", root)
	wait.Until(t, func() error { _, err := os.Stat(root + first + folder + "/hosts.toml"); return err })
	return r, front.address + "/app:v1"
}

// pullPrivate pushes a new image and pulls it. It reports whether all its layers came through the peer.
func (r *region) pullPrivate(reference string) (throughPeer bool) {
	r.t.Helper()
	pushed, before := r.push(1<<20, 1<<10), r.directBlobs.Load()
	out, err := r.containerd.output("pull", "--creds", login+":"+password, reference)
	if err != nil || !strings.Contains(out, pushed.id.String()) {
		r.t.Fatalf("want the image %s: %s, %v", pushed.id, out, err)
	}
	if r.directBlobs.Load() > before {
		return false
	}
	for _, layer := range pushed.layers {
		served := regexp.MustCompile("blob served.*" + layer.Digest.String())
		wait.For(r.t, "the peer logs the layer", func() bool { return served.MatchString(r.peer.Log()) })
		r.t.Logf("the layer %s came through the peer", layer.Digest)
	}
	return true
}

// tokenProblem returns what the peer reports about tokens.
func (r *region) tokenProblem() string {
	r.t.Helper()
	status, err := r.peer.Status(wait.Context(r.t))
	must(r.t, err)
	for _, p := range status.Problems {
		if p.Reason == endpoint.ReasonToken {
			return p.Message
		}
	}
	return ""
}

// TestPrivateImages: the layers come through the peer from the first pull on, and the registry still checks the login.
func TestPrivateImages(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		for name, setup := range map[string]privateSetup{
			"a private address":      {ip: privateIP},
			"local pulls":            {ip: privateIP, settings: localPulls},
			"a cloud's shared range": {ip: sharedIP},
			"a default folder":       {ip: privateIP, inDefault: true},
			"the policy is off":      {ip: testingIP, settings: withoutPolicy},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				r, reference := startPrivate(t, program, setup)
				for _, which := range []string{"first", "second"} {
					if !r.pullPrivate(reference) {
						t.Errorf("the %s pull has read layers from the registry", which)
					}
				}
				err := r.containerd.crictl("pull", "--creds", login+":wrong", reference)
				if err == nil || !setup.inDefault && !strings.Contains(err.Error(), "401 Unauthorized") {
					t.Errorf("with a wrong password: %v", err)
				}
				if problem := r.tokenProblem(); problem != "" {
					t.Error(problem)
				}
				r.peer.Kill()
				if r.pullPrivate(reference) {
					t.Error("the registry has not counted a pull without the peer")
				}
			})
		}
	})
}

// TestPrivateImagesPastShoal: where the policy leaves no way, pulls still work, and the node names the remedy.
func TestPrivateImagesPastShoal(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		isBlocked := hasPolicy(t, program)
		for remedy, setup := range map[string]privateSetup{
			"enforce_destination_policy = false": {ip: testingIP},
			"NO_PROXY":                           {ip: privateIP, proxy: true},
		} {
			t.Run(remedy, func(t *testing.T) {
				t.Parallel()
				r, reference := startPrivate(t, program, setup)
				if throughPeer := r.pullPrivate(reference); throughPeer == isBlocked {
					t.Fatalf("the layers came through the peer: %t", throughPeer)
				}
				host := strings.TrimSuffix(reference, "/app:v1")
				wait.For(t, "the peer names the remedy", func() bool {
					problem := r.tokenProblem()
					return !isBlocked || strings.Contains(problem, host) && strings.Contains(problem, remedy)
				})
			})
		}
	})
}
