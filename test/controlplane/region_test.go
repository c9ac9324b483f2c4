package controlplane

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/acrtest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Hosts in the example.
const (
	bucket     = "models-poc"
	folder     = "qwen3-8b/v1"
	endpoint   = "oss-cn-hangzhou-internal.aliyuncs.com"
	hangzhou   = "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com"
	beijing    = "model-distribution-registry.cn-beijing.cr.aliyuncs.com"
	openAPI    = "cr.cn-beijing.aliyuncs.com"
	accessKey  = "AKID"
	accessPass = "topsecret"
	pushUser   = "pusher"
	pushPass   = "s3same"
)

// surroundings are the services that the example names: the bucket, two ACR registries, one with a password and one
// with temporary tokens, and the API of ACR. The hub reaches them through --reach.
type surroundings struct {
	t       *testing.T
	server  *server
	oss     *osstest.Server
	acr     *acrtest.Server
	members map[string]*registryserver.Server // by host
	reach   []string
	podEnv  []string // further variables of hubs and packing Jobs

	mu     sync.Mutex
	faults map[string]func(*http.Request) registryserver.Fault // by host
	ossBad func(*http.Request) osstest.Fault

	binary, dir string
	account     string // kubeconfig of the controller's ServiceAccount, with the permissions of the chart
}

func newSurroundings(t *testing.T) *surroundings {
	t.Helper()
	s := surround(t, newHubServer)
	s.install()
	return s
}

// newJobSurroundings is like newSurroundings, for a hub that may pack in Jobs.
func newJobSurroundings(t *testing.T) *surroundings {
	t.Helper()
	s := surround(t, newJobServer)
	s.install()
	return s
}

// newBareSurroundings is like newSurroundings, but the API server has nothing of Shoal.
func newBareSurroundings(t *testing.T) *surroundings {
	t.Helper()
	return surround(t, newBareServer)
}

func surround(t *testing.T, start func(*testing.T) *server) *surroundings {
	t.Helper()
	t.Parallel() // most of the time they wait
	s := &surroundings{
		t: t, server: start(t), binary: shoalProgram(t), dir: t.TempDir(),
		members: map[string]*registryserver.Server{}, faults: map[string]func(*http.Request) registryserver.Fault{},
	}
	s.oss = osstest.New(osstest.Config{Keys: map[string]osstest.Key{accessKey: {Secret: accessPass}}, Faults: func(r *http.Request) osstest.Fault {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.ossBad == nil {
			return osstest.Fault{}
		}
		return s.ossBad(r)
	}})
	s.acr = acrtest.New(acrtest.Config{InstanceID: "cri-xxxxx", Keys: map[string]string{accessKey: accessPass}})
	s.serve(endpoint, s.oss)
	alibaba := s.serve(openAPI, s.acr)
	s.addRegistry(hangzhou, map[string]string{pushUser: pushPass}, nil)
	s.addRegistry(beijing, nil, func(r *http.Request) registryserver.Fault {
		challenge, ok := s.acr.Admits(r, alibaba+"/auth")
		if ok {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {challenge}}}
	})
	return s
}

// install creates the token and the Secrets that a hub needs in s.server.
func (s *surroundings) install() {
	s.t.Helper()
	s.account = s.server.account(s.t, "shoal-controller")
	s.server.secret(s.t, "access", "Opaque", map[string]string{"akId": accessKey, "akSecret": accessPass})
	s.server.pushSecret(s.t, "push-secret", pushUser, pushPass)
}

// serve lets handler answer requests to host.
func (s *surroundings) serve(host string, handler http.Handler) (url string) {
	web := httptest.NewServer(handler)
	s.t.Cleanup(web.Close)
	s.reach = append(s.reach, "--reach", host+"="+web.URL)
	return web.URL
}

func (s *surroundings) addRegistry(host string, users map[string]string, gate func(*http.Request) registryserver.Fault) {
	s.t.Helper()
	r, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(s.t), Users: users, Faults: func(req *http.Request) registryserver.Fault {
		s.mu.Lock()
		fault := s.faults[host]
		s.mu.Unlock()
		if fault != nil {
			if f := fault(req); f.Status != 0 || f.Cut || f.Flip || f.Wait != nil {
				return f
			}
		}
		if gate == nil || req.UserAgent() == "test" {
			return registryserver.Fault{}
		}
		return gate(req)
	}})
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	s.t.Cleanup(func() {
		cancel()
		if err := wait.Receive(s.t, "the end of the registry", done); err != nil {
			s.t.Error(err)
		}
	})
	s.members[host] = r
	s.reach = append(s.reach, "--reach", host+"=http://"+r.Addr().String())
}

// fail sets the faults of a registry. nil means none.
func (s *surroundings) fail(host string, fault func(*http.Request) registryserver.Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults[host] = fault
}

func (s *surroundings) failOSS(fault func(*http.Request) osstest.Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ossBad = fault
}

// down is the fault of a registry that rejects every request.
func down(*http.Request) registryserver.Fault {
	return registryserver.Fault{Status: http.StatusServiceUnavailable}
}

// headerBytes is what a check of modelFiles reads to find that the shards have no headers: 9 bytes of each.
const headerBytes = 4 * 9

// modelFiles are four shards and two small files.
func modelFiles(seed byte, shard int) map[string][]byte {
	files := map[string][]byte{"config.json": []byte(`{"model_type":"qwen3"}`), "tokenizer/vocab.txt": []byte("a b c")}
	for i := range byte(4) {
		content := make([]byte, shard)
		_, _ = rand.NewChaCha8([32]byte{seed, i}).Read(content) // never fails
		files[fmt.Sprintf("model-%d.safetensors", i)] = content
	}
	return files
}

func (s *surroundings) put(folder string, files map[string][]byte) {
	for name, content := range files {
		s.oss.Put(bucket, folder+"/"+name, osstest.Bytes(content))
	}
}

// read returns how many bytes of a folder the bucket has sent.
func (s *surroundings) read(folder string, files map[string][]byte) (sum int64) {
	for name := range files {
		sum += s.oss.Sent(bucket, folder+"/"+name)
	}
	return sum
}

// hub is a running controller.
type hub struct {
	*exec.Cmd
	t    *testing.T
	logs *bytes.Buffer
	gone chan struct{}
}

// start starts the controller. It stops at the end of the test.
func (s *surroundings) start(flags ...string) *hub {
	s.t.Helper()
	if slices.Contains(flags, "--packer=job") && s.server.state != &withJobs {
		s.server.chart(s.t, inJobs)
	}
	if slices.Contains(flags, "--tracker") && s.server.control.Controllers == nil { // binds the volumes of the member
		if err := s.server.control.StartVolumeControllers(within(s.t)); err != nil {
			s.t.Fatal(err)
		}
	}
	args := append([]string{"controller", "--dir", s.dir, "--kubeconfig", s.account, "--admin", "127.0.0.1:0", "--recheck", "2s"}, s.reach...)
	if !slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--acr-role-") }) {
		args = append(args, "--acr-role-namespaces=*") // the example needs that role
	}
	cmd := exec.CommandContext(s.t.Context(), s.binary, append(args, flags...)...)
	cmd.Env = append(os.Environ(), "ALIBABA_CLOUD_ACCESS_KEY_ID="+accessKey, "ALIBABA_CLOUD_ACCESS_KEY_SECRET="+accessPass, "HOME="+s.dir)
	cmd.Env = append(cmd.Env, s.podEnv...)
	cmd.WaitDelay = 10 * time.Second
	stderr, err := cmd.StderrPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	h := &hub{Cmd: cmd, t: s.t, logs: &bytes.Buffer{}, gone: make(chan struct{})}
	go func() {
		defer close(h.gone)
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			h.logs.Write(append(lines.Bytes(), '\n'))
		}
		_ = cmd.Wait()
	}()
	s.t.Cleanup(func() {
		h.end(syscall.SIGKILL)
		if s.t.Failed() {
			s.t.Logf("controller:\n%s", h.logs)
		}
		for _, secret := range []string{accessPass, pushPass} {
			if bytes.Contains(h.logs.Bytes(), []byte(secret)) {
				s.t.Error("the log tells a secret")
			}
		}
	})
	return h
}

func (h *hub) end(sig syscall.Signal) {
	_ = h.Process.Signal(sig) // it may have ended
	wait.Receive(h.t, "the end of the controller", h.gone)
}

// shoalProgram returns the path of the program under test, which all tests share.
func shoalProgram(t *testing.T) string {
	t.Helper()
	built.Do(func() {
		built.dir, built.err = os.MkdirTemp("", "shoal-test-") //nolint:usetesting // it outlives this test
		if built.err == nil {
			built.path, built.err = program.Shoal(wait.Within(t, 15*time.Minute), built.dir)
		}
	})
	succeed(t, built.err)
	return built.path
}

// TestMain deletes what the tests share.
func TestMain(m *testing.M) {
	cloudtest.Isolate(func(name, value string) { _ = os.Setenv(name, value) }) // the names are valid
	code := m.Run()
	if err := stopIdleServers(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	if built.dir != "" {
		os.RemoveAll(built.dir)
	}
	os.Exit(code)
}

var built struct {
	sync.Once
	dir, path string
	err       error
}

// secret creates or changes a Secret in the namespace default.
func (s *server) secret(t *testing.T, name, kind string, data map[string]string) {
	t.Helper()
	object := map[string]any{
		"apiVersion": "v1", "kind": "Secret", "metadata": map[string]any{"name": name, "namespace": "default"},
		"type": kind, "stringData": data,
	}
	s.apply(t, object)
}

// account returns the path of a kubeconfig for a ServiceAccount in Shoal's namespace.
func (s *server) account(t *testing.T, name string) string {
	t.Helper()
	return s.accountIn(t, shoalNS, name)
}

func (s *server) accountIn(t *testing.T, namespace, name string) string {
	t.Helper()
	accounts := kubernetes.NewForConfigOrDie(s.control.Config()).CoreV1().ServiceAccounts(namespace)
	issued, err := accounts.CreateToken(within(t), name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	succeed(t, err)
	file := filepath.Join(t.TempDir(), "kubeconfig")
	writeFile(t, file, fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %s}}], users: [{name: u, user: {token: %s}}]}`,
		s.control.Config().Host, serverCA(t, s), issued.Status.Token))
	return file
}

func (s *server) pushSecret(t *testing.T, name, user, password string) {
	t.Helper()
	s.secret(t, name, "kubernetes.io/dockerconfigjson", map[string]string{".dockerconfigjson": dockerConfig(user, password)})
}

// dockerConfig returns a docker configuration for the first registry.
func dockerConfig(user, password string) string {
	return fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, hangzhou, base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

// until waits until ok returns true for a ModelDistribution, and returns the object.
func (s *server) until(t *testing.T, name, what string, ok func(*v1alpha1.ModelDistribution) bool) *v1alpha1.ModelDistribution {
	t.Helper()
	ctx := within(t)
	var last *v1alpha1.ModelDistribution
	for ctx.Err() == nil {
		list, err := s.distributions().List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
		if err != nil {
			t.Fatal(err)
		}
		for i := range list.Items {
			last = &v1alpha1.ModelDistribution{}
			decode(t, &list.Items[i], last)
			if ok(last) {
				return last
			}
		}
		follow, err := s.distributions().Watch(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name, ResourceVersion: list.GetResourceVersion()})
		if err != nil {
			t.Fatal(err)
		}
		for e := range follow.ResultChan() {
			object, is := e.Object.(*unstructured.Unstructured)
			if !is || e.Type == watch.Deleted {
				break
			}
			last = &v1alpha1.ModelDistribution{}
			decode(t, object, last)
			if ok(last) {
				follow.Stop()
				return last
			}
		}
		follow.Stop()
	}
	raw, _ := json.MarshalIndent(last, "", "  ") // as much as there is
	t.Fatalf("%s: never: %s\n%s", name, what, raw)
	return nil
}

// conditionOf returns the status, reason and message of a condition.
func conditionOf(md *v1alpha1.ModelDistribution, kind string) (status, reason, message string) {
	for _, c := range md.Status.Conditions {
		if c.Type == kind {
			return string(c.Status), c.Reason, c.Message
		}
	}
	return "", "", ""
}

func isTrue(kind string) func(*v1alpha1.ModelDistribution) bool {
	return func(md *v1alpha1.ModelDistribution) bool {
		status, _, _ := conditionOf(md, kind)
		return status == "True"
	}
}

// open opens a repository without credentials.
func (s *surroundings) open(host, name string) *registry.Repository {
	s.t.Helper()
	find := auth.StaticCredential("", auth.EmptyCredential)
	if host == hangzhou {
		find = auth.StaticCredential(s.members[host].Addr().String(), auth.Credential{Username: pushUser, Password: pushPass})
	}
	repo, err := registry.Open(s.members[host].Addr().String()+"/"+name, registry.Config{PlainHTTP: true, Credential: find, UserAgent: "test"})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(repo.Close)
	return repo
}

// holds checks that a registry has the complete and correct model.
func (s *surroundings) holds(host, repository, tag string, files map[string][]byte) {
	s.t.Helper()
	repo := s.open(host, repository)
	dir := filepath.Join(s.t.TempDir(), "model")
	pulled, err := publish.Pull(within(s.t), repo, tag, dir, publish.PullConfig{})
	if err != nil {
		s.t.Errorf("%s/%s:%s: %v", host, repository, tag, err)
		return
	}
	var got []string
	for _, layer := range pulled.Image.Layers {
		for _, m := range layer.Files {
			got = append(got, m.Path)
			content, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(m.Path)))
			if err != nil || !bytes.Equal(content, files[m.Path]) {
				s.t.Errorf("%s/%s:%s: %s has other bytes, %v", host, repository, tag, m.Path, err)
			}
		}
	}
	slices.Sort(got)
	if want := slices.Sorted(maps.Keys(files)); !slices.Equal(got, want) {
		s.t.Errorf("%s/%s:%s: files %v, want %v", host, repository, tag, got, want)
	}
}

// tagged reports whether a registry has a tag.
func (s *surroundings) tagged(host, repository, tag string) bool {
	s.t.Helper()
	_, err := s.open(host, repository).Resolve(within(s.t), tag)
	return err == nil
}
