package mirror

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// asHeader is the header that says in tests who sends a request.
const asHeader = "Test-Identity"

func identify(r *http.Request) (certs.Identity, bool) {
	id, err := certs.ParseIdentity(r.Header.Get(asHeader))
	return id, err == nil
}

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

// private makes the registry ask for a login. may decides about each request by its Authorization header, which may
// be empty.
func (r *rig) private(may func(req *http.Request, authorization string) bool) {
	r.setFault(func(req *http.Request) registryserver.Fault {
		if may(req, req.Header.Get("Authorization")) {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {`Basic realm="reg"`}}}
	})
}

// forgetAnswers makes the mirror ask upstream again, as it does after a minute.
func (r *rig) forgetAnswers() {
	m := r.mirror
	m.manifests.ExpireAnswers()
	m.failures.ClearAll()
}

// TestNodesReadWhatIsDesired: a node reads the images that its cluster's models need, with that cluster's login. It
// cannot read other images, although the mirror can.
func TestNodesReadWhatIsDesired(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) {
		c.Tracker, c.Identify = tracker, identify
		c.Upstreams[0].Credential = registry.ByHost(auth.StaticCredential(c.Upstreams[0].Registry, auth.Credential{Username: "mirror", Password: "own"}))
	})
	layer, content := r.push(5000)
	r.pushImage("v1", layer)
	other, _ := r.push(4000)
	r.pushImage("v2", other)
	r.private(func(_ *http.Request, a string) bool {
		return a == basic("mirror", "own") || a == basic("alice", "secret")
	})

	const name = "reg.example.com/" + repoName
	model := func(cluster, password string) wire.DesiredModel {
		return wire.DesiredModel{Name: "m", Cluster: cluster, Reference: name + ":v1", Login: &wire.Login{Username: "alice", Password: password}}
	}
	tracker.reply(t, wire.DesiredReply{
		Models:     []wire.DesiredModel{model("one", "secret"), model("wrong", "guess"), {Name: "m", Cluster: "own", Reference: name + ":v2"}},
		Registries: map[string][]string{"one": nil, "wrong": nil, "own": nil, "none": nil},
	})
	index := r.get(manifestPath("v1"), asHeader, "cluster/one/node/n1")
	var listed manifests.Content
	if err := json.Unmarshal(index.body, &listed); err != nil || len(listed.Manifests) != 1 {
		t.Fatalf("the index: %d %s", index.status, index.body)
	}
	child := manifestPath(listed.Manifests[0].Digest.String())
	for _, tt := range []struct {
		who, path string
		want      int
		says      string
	}{
		{"cluster/one/node/n1", manifestPath("v1"), 200, ""},
		{"cluster/one/node/n2", child, 200, ""},
		{"cluster/one/node/n2", blobPath(layer), 200, string(content)},
		{"cluster/one/node/n1", manifestPath("v2"), 403, "no model of this cluster"},
		{"cluster/one/node/n1", blobPath(other), 403, "no model of this cluster"}, // the same repository
		{"cluster/own/node/n1", blobPath(other), 200, ""},
		{"cluster/own/node/n1", blobPath(layer), 403, "no model of this cluster"},
		{"cluster/none/node/n1", manifestPath("v1"), 403, "no model of this cluster"},
		{"cluster/none/node/n1", child, 403, "no model of this cluster"},
		{"cluster/none/node/n1", blobPath(layer), 403, "no model of this cluster"},
		{"node/n1", blobPath(layer), 403, "no model of this cluster"},
		{"cluster/wrong/node/n1", manifestPath("v1"), 403, "refuses the login of pullSecret"},
		{"cluster/wrong/node/n1", blobPath(layer), 403, "refuses the login of pullSecret"},
		{"cluster/one/controller", manifestPath("v1"), 403, "only nodes read images"},
		{"client", blobPath(layer), 403, "only nodes read images"},
	} {
		got := r.get(tt.path, asHeader, tt.who)
		if got.status != tt.want || !strings.Contains(string(got.body), tt.says) {
			t.Errorf("%s reads %s: %d %.300s, want %d with %.40q", tt.who, tt.path, got.status, got.body, tt.want, tt.says)
		}
	}

	// Nodes cannot read an image that is no longer desired.
	tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"one": nil}})
	if got := r.get(blobPath(layer), asHeader, "cluster/one/node/n1"); got.status != http.StatusForbidden {
		t.Errorf("an image that is no longer desired: %d", got.status)
	}
	// Credentials are in memory only.
	err := filepath.WalkDir(r.mirror.cfg.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		raw, err := os.ReadFile(path)
		if bytes.Contains(raw, []byte("secret")) || bytes.Contains(raw, []byte("alice")) {
			t.Errorf("credentials are in %s", path)
		}
		if os.IsNotExist(err) { // a temporary file
			return nil
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// TestDesiredOutlivesRestart: a mirror that starts while the tracker does not answer knows what was desired. It has
// no logins yet, so the last answers of the registries count.
func TestDesiredOutlivesRestart(t *testing.T) {
	r := newRig(t)
	layer, content := r.push(5000)
	r.pushImage("v1", layer)
	r.private(func(_ *http.Request, a string) bool { return a == basic("alice", "secret") })
	dir, node := t.TempDir(), []string{asHeader, "cluster/one/node/n1"}
	tracker := make(fakeTracker)
	cfg := Config{Dir: dir, Upstreams: []Upstream{r.upstreamConfig()}, Retry: testRetry(), Tracker: tracker, Identify: identify}
	read := func() answer {
		m, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- m.Run(ctx) }()
		defer func() {
			cancel()
			if err := errors.Join(wait.Receive(t, "the server stops", ended), m.Close()); err != nil {
				t.Error(err)
			}
		}()
		if tracker != nil {
			tracker.reply(t, wire.DesiredReply{Models: []wire.DesiredModel{{
				Name: "m", Cluster: "one", Reference: "reg.example.com/" + repoName + ":v1", Login: &wire.Login{Username: "alice", Password: "secret"},
			}}})
		}
		return serveOnce(t, m, blobPath(layer), node...)
	}
	if got := read(); !bytes.Equal(got.body, content) {
		t.Fatalf("%d %s", got.status, got.body)
	}
	tracker = nil
	cfg.Tracker = make(fakeTracker) // that never answers
	if got := read(); !bytes.Equal(got.body, content) {
		t.Errorf("after a restart without the tracker: %d %s", got.status, got.body)
	}
}

// TestDamagedDesiredFiles: a mirror starts although its saved desired set is damaged. The tracker's next answer replaces it.
func TestDamagedDesiredFiles(t *testing.T) {
	for _, file := range []struct{ name, content string }{
		{"desired.json", "{\xdd"},
		{"registries.json", "{\xdd"},
		{"registries.json", `{"one": ["not a host"]}`},
	} {
		t.Run(file.name, func(t *testing.T) {
			dir, tracker := t.TempDir(), make(fakeTracker)
			if err := os.WriteFile(filepath.Join(dir, file.name), []byte(file.content), 0o600); err != nil {
				t.Fatal(err)
			}
			r := newRig(t, func(c *Config) { c.Dir, c.Tracker, c.Identify = dir, tracker, identify })
			layer, content := r.push(5000)
			r.pushImage("v1", layer)
			tracker.say(t, "reg.example.com/"+repoName+":v1")
			if got := r.get(blobPath(layer), asHeader, "node/n1"); !bytes.Equal(got.body, content) {
				t.Errorf("%d %.200s", got.status, got.body)
			}
		})
	}
}

// TestMadePrivate: an image that was made private is refused after a minute, even if it is on the mirror's disk.
// While the registry does not answer, its last answer counts.
func TestMadePrivate(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Tracker, c.Identify = tracker, identify })
	layer, _ := r.push(5000)
	r.pushImage("v1", layer)
	node := []string{asHeader, "cluster/one/node/n1"}
	index := digest.FromBytes(r.get(manifestPath("v1"), node...).body)
	paths := []string{manifestPath(index.String()), blobPath(layer)}
	expect := func(when string, want int) {
		t.Helper()
		for _, path := range paths {
			if got := r.get(path, node...); got.status != want {
				t.Errorf("%s: %s: %d %.200s, want %d", when, path, got.status, got.body, want)
			}
		}
	}
	expect("at first", 200)
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: http.StatusBadGateway} })
	r.forgetAnswers()
	expect("while the registry fails", 200)
	r.private(func(_ *http.Request, a string) bool { return a != "" })
	expect("within a minute", 200)
	r.forgetAnswers()
	expect("when it is private", 403)
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: http.StatusBadGateway} })
	r.forgetAnswers()
	expect("when the registry fails after that", 503)
}

// TestPodsReadWithTheirOwn: for a Pod, the mirror sends only what the registry gives to that Pod or to everyone. That
// holds although the mirror can read the image itself, has it on disk, and the cluster's models need it.
func TestPodsReadWithTheirOwn(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) {
		c.Tracker, c.Identify = tracker, identify
		c.Upstreams[0].Credential = registry.ByHost(auth.StaticCredential(c.Upstreams[0].Registry, auth.Credential{Username: "mirror", Password: "own"}))
	})
	layer, _ := r.push(5000)
	r.pushImage("v1", layer)
	r.private(func(_ *http.Request, a string) bool { return a == basic("mirror", "own") || a == basic("pod", "right") })
	tracker.say(t, "reg.example.com/"+repoName+":v1")
	const node = "node/n1"
	if got := r.get(blobPath(layer), asHeader, node); got.status != 200 {
		t.Fatalf("the node itself: %d %s", got.status, got.body)
	}
	for _, tt := range []struct {
		name, kind, authorization string
		want                      int
		says                      string
	}{
		{"no login", pullapi.ClientLogin, "", 403, "wants a login"},
		{"a wrong login", pullapi.ClientLogin, basic("pod", "wrong"), 403, "the Pod's Secret"},
		{"the right login", pullapi.ClientLogin, basic("pod", "right"), 200, ""},
		{"containerd", pullapi.ClientToken, "", 404, "ask it"},
		{"containerd with a password", pullapi.ClientToken, basic("pod", "right"), 404, "ask it"},
		{"containerd with a token", pullapi.ClientToken, "Bearer x", 404, "ask it"},
	} {
		for _, path := range []string{manifestPath("v1"), blobPath(layer)} {
			got := r.get(path, asHeader, node, pullapi.ClientHeader, tt.kind, "Authorization", tt.authorization)
			if got.status != tt.want || !strings.Contains(string(got.body), tt.says) {
				t.Errorf("%s: %s: %d %s, want %d with %q", tt.name, path, got.status, got.body, tt.want, tt.says)
			}
		}
	}
	// The Pod's login is enough to read a blob that the mirror does not have yet.
	r.setFault(nil)
	layer, content := r.push(6000)
	r.private(func(_ *http.Request, a string) bool { return a == basic("pod", "right") })
	if got := r.get(blobPath(layer), asHeader, node, pullapi.ClientHeader, pullapi.ClientLogin, "Authorization", basic("pod", "right")); !bytes.Equal(got.body, content) {
		t.Errorf("%d %s", got.status, got.body)
	}
}

// TestBlobOnDiskProvesNothing: opening a blob that is on disk asks no registry. So it must not count as a permission.
// Otherwise, anybody could read a private blob through a repository of their own.
func TestBlobOnDiskProvesNothing(t *testing.T) {
	r := newRig(t)
	layer, _ := r.push(5000)
	if got := r.get(blobPath(layer)); got.status != http.StatusOK {
		t.Fatalf("%d %s", got.status, got.body)
	}
	other := Repository{Upstream: "reg.example.com", Name: "other/model"}
	wait.For(t, "the blob is closed, as after a restart", func() bool { r.mirror.blobs.CloseIdle(); return r.fill(layer) == nil })
	if _, err := r.mirror.Blob(wait.Context(t), other, layer); !upstreams.HasStatus(err, http.StatusNotFound) {
		t.Errorf("opening it through a repository that does not have it: %v, want status 404", err)
	}
	if _, err := r.mirror.Stat(wait.Context(t), other, layer); !upstreams.HasStatus(err, http.StatusNotFound) {
		t.Errorf("a repository that does not have the blob: %v, want status 404", err)
	}
}

// TestOutageGivesNoAccess: if the registry's last answer was a refusal, an outage does not bring back an older permission.
func TestOutageGivesNoAccess(t *testing.T) {
	r := newRig(t)
	layer, _ := r.push(5000)
	r.pushImage("v1", layer)
	m, repo := r.mirror, Repository{Upstream: "reg.example.com", Name: repoName}
	answerWith := func(status int) {
		r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: status} })
		r.forgetAnswers()
	}
	expect := func(when string, allowed bool) {
		t.Helper()
		if tag, err := m.manifestStore.ReadTag(repo, "v1"); err == nil { // make the mirror ask for the tag again
			if err := m.manifestStore.SaveTag(manifests.KnownTag{Repository: repo, Tag: "v1", Digest: tag.Digest}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := m.Manifest(wait.Context(t), repo, "v1"); (err == nil) != allowed {
			t.Errorf("the tag %s: %v", when, err)
		}
		if _, err := m.Stat(wait.Context(t), repo, layer); (err == nil) != allowed {
			t.Errorf("the blob %s: %v", when, err)
		}
	}
	expect("at first", true)
	answerWith(http.StatusForbidden)
	expect("after the revocation", false)

	answerWith(0)
	blob, err := m.Blob(wait.Context(t), repo.As(upstreams.Anonymous), layer) // another account brings the blob to the disk
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	if err := blob.Wait(wait.Context(t), blob.Size()); err != nil {
		t.Fatal(err)
	}
	answerWith(http.StatusBadGateway)
	expect("during an outage", false)

	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("please log in")) }))
	t.Cleanup(page.Close)
	r.setFault(func(*http.Request) registryserver.Fault {
		return registryserver.Fault{Status: http.StatusFound, Header: http.Header{"Location": {page.URL}}}
	})
	r.forgetAnswers()
	expect("after a login page", false)
	answerWith(http.StatusBadGateway)
	expect("during an outage after a login page", false)
}

// TestLoginPageGivesNoAccess: an account gets a login page with status 200 while the mirror does not know the blob's size.
// That is no permission for the real blob, even after a restart during an outage.
func TestLoginPageGivesNoAccess(t *testing.T) {
	r := newRig(t)
	layer, _ := r.push(5000)
	m, owner := r.mirror, Repository{Upstream: "reg.example.com", Name: repoName}
	stranger := owner.As(upstreams.Anonymous)
	answerWith := func(fault registryserver.Fault) {
		r.setFault(func(*http.Request) registryserver.Fault { return fault })
		r.forgetAnswers() // as a restart does
	}
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("please log in")) }))
	t.Cleanup(page.Close)
	answerWith(registryserver.Fault{Status: http.StatusFound, Header: http.Header{"Location": {page.URL}}})
	if _, err := m.Stat(wait.Context(t), stranger, layer); err != nil {
		t.Fatal(err)
	}

	answerWith(registryserver.Fault{})
	blob, err := m.Blob(wait.Context(t), owner, layer)
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	if err := blob.Wait(wait.Context(t), blob.Size()); err != nil {
		t.Fatal(err)
	}

	answerWith(registryserver.Fault{Status: http.StatusBadGateway})
	if _, err := m.Stat(wait.Context(t), stranger, layer); err == nil {
		t.Error("the account that got the login page may read the blob")
	}
	if _, err := m.Stat(wait.Context(t), owner, layer); err != nil {
		t.Errorf("the account that got the blob: %v", err)
	}
}

// TestRevokedLogin: a Pod's login stops working when the mirror asks the registry again, although the blob is on its disk.
func TestRevokedLogin(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Tracker, c.Identify = make(fakeTracker), identify })
	layer, _ := r.push(5000)
	pod := []string{asHeader, "node/n1", pullapi.ClientHeader, pullapi.ClientLogin, "Authorization", basic("pod", "old")}
	r.private(func(_ *http.Request, a string) bool { return a == basic("pod", "old") })
	if got := r.get(blobPath(layer), pod...); got.status != http.StatusOK {
		t.Fatalf("a valid login: %d %s", got.status, got.body)
	}
	r.private(func(_ *http.Request, a string) bool { return a == basic("pod", "new") })
	r.forgetAnswers()
	if got := r.get(blobPath(layer), pod...); got.status != http.StatusForbidden {
		t.Errorf("a revoked login: %d", got.status)
	}
}

// TestNamedRegistriesHaveToSend: a registry that only a replica names has a blob for certain only after it has sent
// the whole blob.
func TestNamedRegistriesHaveToSend(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Tracker = make(fakeTracker) })
	layer, content := r.push(5000)
	var sends atomic.Bool
	name := liar(t, &sends, content)
	if err := r.mirror.upstreams.SetNamed(map[string][]string{"": {name}}, false); err != nil {
		t.Fatal(err)
	}
	confirmed := func(ns string, read bool) (int, bool) {
		header := []string{}
		if read {
			header = []string{pullapi.ConfirmHeader, "1"}
		}
		got := r.do(wait.Context(t), http.MethodHead, blobPath(layer)+"?ns="+ns, header...)
		return got.status, got.header.Get(pullapi.ConfirmHeader) == pullapi.Confirmed
	}
	if status, ok := confirmed("reg.example.com", false); status != 200 || !ok {
		t.Errorf("a configured registry: %d, confirmed %t", status, ok)
	}
	if status, ok := confirmed(name, false); status != 200 || ok {
		t.Errorf("a registry that only says that it has the blob: %d, confirmed %t", status, ok)
	}
	if status, ok := confirmed(name, true); status < 400 || ok {
		t.Errorf("a registry that sends something else: %d, confirmed %t", status, ok)
	}
	sends.Store(true)
	r.mirror.failures.Clear(upstreams.ObjectKey{Repo: Repository{Upstream: name, Name: repoName}, What: layer.String()})
	if status, ok := confirmed(name, true); status != 200 || !ok {
		t.Errorf("a registry that sends the blob: %d, confirmed %t", status, ok)
	}
	if status, ok := confirmed(name, false); status != 200 || !ok {
		t.Errorf("later: %d, confirmed %t", status, ok)
	}
}

// TestReports: the mirror tells the tracker which images it can read, and what users can do about the others.
func TestReports(t *testing.T) {
	tracker := &reporter{fakeTracker: make(fakeTracker), got: make(chan wire.Progress, 10)}
	r := newRig(t, func(c *Config) { c.Tracker, c.Name = tracker, "m0" })
	layer, _ := r.push(10)
	r.pushImage("v1", layer)
	r.private(func(req *http.Request, a string) bool { return a == basic("alice", "secret") })
	reference := "reg.example.com/" + repoName + ":v1"
	tracker.reply(t, wire.DesiredReply{Models: []wire.DesiredModel{
		{Name: "good", Cluster: "one", Reference: reference, Login: &wire.Login{Username: "alice", Password: "secret"}},
		{Name: "wrong", Cluster: "two", Reference: reference, Login: &wire.Login{Username: "alice", Password: "guess"}},
		{Name: "none", Cluster: "two", Reference: reference},
		{Name: "unserved", Cluster: "two", Reference: "other.example.com/" + repoName + ":v1"},
	}})
	p := wait.Receive(t, "a report", tracker.got)
	var got []string
	for _, m := range p.Models {
		got = append(got, m.Cluster+"/"+m.Name+" "+m.State)
	}
	if want := []string{"one/good Ready", "two/wrong Failed", "two/none Failed", "two/unserved Failed"}; p.Node != "mirror/m0" || !slices.Equal(got, want) {
		t.Fatalf("%s reports %v, want %v", p.Node, got, want)
	}
	for i, want := range map[int]string{0: "", 1: "correct user and password", 2: "set pullSecret", 3: "add the registry to mirror.upstreams"} {
		if got := p.Models[i].Error; !strings.Contains(got, want) || strings.Contains(got, "guess") || want != "" && !strings.Contains(got, ".example.com") {
			t.Errorf("%s: %q, want %q", p.Models[i].Name, got, want)
		}
	}
}

type reporter struct {
	fakeTracker
	got chan wire.Progress
}

// Report implements Tracker.
func (r *reporter) Report(_ context.Context, p wire.Progress) error {
	r.got <- p
	return nil
}

// TestCredentialsOfACR: if a replica names an ACR instance, the mirror uses temporary credentials of its role.
// Without a role it reads anonymously, and a refusal comes with the reason.
func TestCredentialsOfACR(t *testing.T) {
	tracker := &reporter{fakeTracker: make(fakeTracker), got: make(chan wire.Progress, 10)}
	var role atomic.Bool
	r := newRig(t, func(c *Config) {
		c.Tracker = tracker
		c.TagTTL = 1
		c.ACR = func(instance, host string) (auth.CredentialFunc, error) {
			return func(context.Context, string) (auth.Credential, error) {
				if !role.Load() {
					return auth.EmptyCredential, refusedRole{}
				}
				return auth.Credential{Username: "temporary", Password: instance}, nil
			}, nil
		}
	})
	layer, _ := r.push(10)
	r.pushImage("v1", layer)
	set := wire.DesiredReply{Models: []wire.DesiredModel{{Name: "m", Reference: "reg.example.com/" + repoName + ":v1", Login: &wire.Login{ACRInstance: "cri-1"}}}}
	tracker.reply(t, set)
	if p := wait.Receive(t, "a report", tracker.got); p.Models[0].State != stateReady {
		t.Errorf("a public image without a role: %+v", p.Models[0])
	}
	r.private(func(_ *http.Request, a string) bool { return a == basic("temporary", "cri-1") })
	r.forgetAnswers()
	tracker.reply(t, set)
	if e := wait.Receive(t, "a report", tracker.got).Models[0].Error; !strings.Contains(e, "no credentials: do this") || !strings.Contains(e, "pullSecret") {
		t.Errorf("a private image without a role: %q", e)
	}
	role.Store(true)
	r.forgetAnswers()
	tracker.reply(t, set)
	if p := wait.Receive(t, "a report", tracker.got); p.Models[0].State != stateReady {
		t.Errorf("a private image with a role: %+v", p.Models[0])
	}
}

// liar is a registry that claims to have every blob. It sends zeros, and the right content when sends is true.
func liar(t *testing.T, sends *atomic.Bool, content []byte) (name string) {
	evil := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", itoa(int64(len(content))))
		switch {
		case r.Method == http.MethodHead:
		case sends.Load():
			_, _ = w.Write(content)
		default:
			_, _ = w.Write(make([]byte, len(content)))
		}
	}))
	t.Cleanup(evil.Close)
	return strings.TrimPrefix(evil.URL, "https://")
}

// serveOnce answers one request without a server.
func serveOnce(t *testing.T, m *Mirror, path string, header ...string) answer {
	t.Helper()
	req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, http.NoBody)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, req)
	return answer{w.Code, w.Header(), w.Body.Bytes(), nil}
}

// trackerWithNews has a desired set that followTracker does not get, but awaitDesired does.
type trackerWithNews struct {
	fakeTracker
	set wire.DesiredReply
	err error
}

// Desired implements Tracker.
func (n *trackerWithNews) Desired(ctx context.Context, node, revision string, wait time.Duration) (wire.DesiredReply, error) {
	if wait == wire.MaxWait {
		return n.fakeTracker.Desired(ctx, node, revision, wait)
	}
	return n.set, n.err
}

// TestNodesAreFirst: nodes may know a new model before the mirror does. None of them is refused, even if the registry
// is new.
func TestNodesAreFirst(t *testing.T) {
	tracker := &trackerWithNews{fakeTracker: make(fakeTracker)}
	r := newRig(t, func(c *Config) {
		c.Tracker, c.Identify = tracker, identify
		c.Upstreams[0].Credential = registry.ByHost(auth.StaticCredential(c.Upstreams[0].Registry, auth.Credential{Username: "mirror", Password: "own"}))
		at := c.Upstreams[0]
		c.Reach = map[string]Upstream{"new.example.com": {Registry: at.Registry, PlainHTTP: true}}
	})
	layer, _ := r.push(5000)
	r.pushImage("v1", layer)
	r.private(func(_ *http.Request, a string) bool {
		return a == basic("mirror", "own") || a == basic("alice", "secret")
	})
	read := func(ns string) (statuses []int) {
		answers := make(chan int)
		for i := range 20 {
			go func() {
				answers <- r.get(manifestPath("v1")+"?ns="+ns, asHeader, "cluster/one/node/n"+itoa(int64(i))).status
			}()
		}
		for range 20 {
			statuses = append(statuses, wait.Receive(t, "an answer", answers))
		}
		slices.Sort(statuses)
		return slices.Compact(statuses)
	}
	tracker.err = errors.New("out of order")
	if got := read("reg.example.com"); !slices.Equal(got, []int{503}) {
		t.Errorf("while the tracker does not answer: %v", got)
	}
	tracker.err = nil
	for _, ns := range []string{"reg.example.com", "new.example.com"} {
		tracker.set.Models = append(tracker.set.Models, wire.DesiredModel{
			Name: ns, Cluster: "one", Reference: ns + "/" + repoName + ":v1", Login: &wire.Login{Username: "alice", Password: "secret"},
		})
		tracker.set.Registries = map[string][]string{"one": {ns}}
		if got := read(ns); !slices.Equal(got, []int{200}) {
			t.Errorf("%s: %v", ns, got)
		}
	}
}

// TestLoginPage: some registries redirect clients without permission to a login page. Such an answer gives no access
// to the blob.
func TestLoginPage(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) {
		c.Tracker, c.Identify = tracker, identify
		c.Upstreams[0].Credential = registry.ByHost(auth.StaticCredential(c.Upstreams[0].Registry, auth.Credential{Username: "mirror", Password: "own"}))
	})
	layer, _ := r.push(5000)
	r.pushImage("v1", layer)
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("please log in"))
	}))
	t.Cleanup(page.Close)
	r.private(func(_ *http.Request, a string) bool { return a == basic("mirror", "own") })
	tracker.reply(t, wire.DesiredReply{
		Models:     []wire.DesiredModel{{Name: "m", Cluster: "one", Reference: "reg.example.com/" + repoName + ":v1"}},
		Registries: map[string][]string{"one": nil, "none": nil},
	})
	if got := r.get(blobPath(layer), asHeader, "cluster/one/node/n1"); got.status != 200 {
		t.Fatalf("%d %s", got.status, got.body)
	}
	r.setFault(func(req *http.Request) registryserver.Fault {
		if req.Header.Get("Authorization") == basic("mirror", "own") {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Status: http.StatusFound, Header: http.Header{"Location": {page.URL}}}
	})
	for name, header := range map[string][]string{
		"a node":              {},
		"a Pod without login": {pullapi.ClientHeader, pullapi.ClientLogin},
		"a Pod with a login":  {pullapi.ClientHeader, pullapi.ClientLogin, "Authorization", basic("pod", "wrong")},
		"containerd":          {pullapi.ClientHeader, pullapi.ClientToken},
		"containerd's token":  {pullapi.ClientHeader, pullapi.ClientToken, "Authorization", "Bearer x"},
	} {
		if got := r.get(blobPath(layer), append(header, asHeader, "cluster/none/node/n1")...); got.status < 400 {
			t.Errorf("%s: %d with %d bytes", name, got.status, len(got.body))
		}
	}
}

// refusedRole is the error of a source of credentials whose role has too few rights.
type refusedRole struct{}

func (refusedRole) Error() string { return "no credentials: do this" }
func (refusedRole) Refused() bool { return true }
func (refusedRole) NoKeys() bool  { return false }
