package test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/registryserver"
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

// The nodes of a cluster get a private model with the login of this cluster. If the login is wrong, the status says so. Nobody else
// gets the model through the mirror, although the mirror has it on its disk.
func TestPrivateModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	r.Mirror = r.startMirror("mirror-2", "--tracker", r.Tracker.URL())
	image, files := r.addAnyModel()
	r.upstream.set(func(req *http.Request) registryserver.Fault {
		if user, password, _ := req.BasicAuth(); user == "alice" && password == "right" {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {`Basic realm="reg"`}}}
	})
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
