package test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// askMirror sends a request to the mirror with the certificate of an identity. It returns the status and the body.
func (r *region) askMirror(identity, path string) (int, string) {
	r.t.Helper()
	bundle, err := certs.Load(r.issue(identity))
	if err != nil {
		r.t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: bundle.Client(certs.Mirror)}
	defer transport.CloseIdleConnections()
	req, err := http.NewRequestWithContext(wait.Context(r.t), http.MethodGet, r.Mirror.URL()+path+"?ns="+r.upstream.host, http.NoBody)
	if err != nil {
		r.t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1000))
	if err != nil {
		r.t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func onlyAlice(req *http.Request) registryserver.Fault {
	if user, password, _ := req.BasicAuth(); user == "alice" && password == "right" {
		return registryserver.Fault{}
	}
	return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {`Basic realm="reg"`}}}
}

// The mirror's machine has a docker login. A node gets an image with it only if somebody has asked for that.
func TestMirrorLendsNoLoginByAccident(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	r.addAnyModel()
	r.upstream.set(onlyAlice)
	file := filepath.Join(t.TempDir(), "config.json")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `{"auths": {%q: {"username": "alice", "password": "right"}}}`, r.upstream.host), 0o600))
	start := func(name string, flags ...string) {
		r.Mirror = r.NewMirror(name, flags...)
		r.Mirror.Command = append([]string{"env", "DOCKER_CONFIG=" + filepath.Dir(file)}, r.Mirror.Command...)
		r.start(r.Mirror)
	}
	const path = "/v2/models/m/manifests/v1"
	answers := func(want string) {
		t.Helper()
		if status, text := r.askMirror("node/n1", path); (want == "") != (status == http.StatusOK) || !strings.Contains(text, want) {
			t.Errorf("%s answers %d %.300q, want %q", r.Mirror.Name, status, text, want)
		}
	}
	upstream := regiontest.Upstream(r.upstream.host)
	start("without-tracker", upstream)
	answers("only with --tracker and --certs")
	start("with-credentials", fmt.Sprintf("--upstream={name: %[1]q, address: 'http://%[1]s', credentials: %[2]q}", r.upstream.host, file))
	answers("")
	start("with-tracker", upstream, "--tracker", r.Tracker.URL())
	answers("no model of this cluster")
	r.setDesired("v1")
	answers("")
}

// The nodes of a cluster get a private model with the login of this cluster. If the login is wrong, the status says so. Nobody else
// gets the model through the mirror, although the mirror has it on its disk.
func TestPrivateModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	r.Mirror = r.startMirror("mirror-2", "--tracker", r.Tracker.URL())
	image, files := r.addAnyModel()
	r.upstream.set(onlyAlice)
	node := r.addNode()
	desire := func(password string) {
		t.Helper()
		m := wire.DesiredModel{Name: "v1", Reference: r.reference("v1"), Nodes: []string{node.Name}, Login: &wire.Login{Username: "alice", Password: password}}
		if err := r.Control.SetDesired(t.Context(), wire.Desired{Models: []wire.DesiredModel{m}}); err != nil {
			t.Fatal(err)
		}
	}
	reports := func() map[string]string { // by mirror or node
		all, err := r.Control.Progress(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		out := map[string]string{}
		for _, p := range all {
			for _, m := range p.Models {
				who, _, _ := strings.Cut(p.Node, "/")
				out[who] = m.State + " " + m.Error
			}
		}
		return out
	}
	desire("wrong")
	r.until("mirror and node report that the login is wrong", func() bool {
		now := reports()
		const want = "refuses the login of pullSecret"
		return strings.Contains(now["mirror"], want) && strings.Contains(now[node.Name], want)
	})
	desire("right")
	r.awaitFiles(image, files, node)
	r.until("the mirror can read it", func() bool { return strings.HasPrefix(reports()["mirror"], "Ready") })

	for _, path := range []string{"/v2/models/m/manifests/v1", fmt.Sprintf("/v2/models/m/blobs/%s", image.Layers[0].Digest)} {
		for identity, want := range map[string]string{
			"node/other": "", "cluster/other/node/n1": "no model of this cluster", "client": "only nodes", "controller": "only nodes",
		} {
			status, text := r.askMirror(identity, path)
			if (want == "") != (status == http.StatusOK) || want != "" && (status != http.StatusForbidden || !strings.Contains(text, want)) {
				t.Errorf("%s reads %s: %d %.200q, want %q", identity, path, status, text, want)
			}
		}
	}
}
