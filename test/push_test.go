package test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// fault returns what goes wrong with a request.
type fault func(*http.Request) registryserver.Fault

// upstream is a registry on a loopback address. Its faults can be changed while it runs.
type upstream struct {
	*registryserver.Server
	host string
	dir  string

	mu    sync.Mutex
	fault fault
}

func newUpstream(t *testing.T, users map[string]string, change ...func(*registryserver.Config)) *upstream {
	t.Helper()
	u := &upstream{}
	cfg := registryserver.Config{Dir: scratch.Dir(t), Users: users, Faults: u.ask}
	for _, c := range change {
		c(&cfg)
	}
	server, stop, err := regiontest.StartRegistry(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { must(t, stop()) })
	u.Server, u.host, u.dir = server, server.Addr().String(), cfg.Dir
	return u
}

func (u *upstream) ask(r *http.Request) registryserver.Fault {
	u.mu.Lock()
	f := u.fault
	u.mu.Unlock()
	if f == nil {
		return registryserver.Fault{}
	}
	return f(r)
}

func (u *upstream) set(f fault) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.fault = f
}

// bigLayer returns the end of the URL of the layer with bigFile.
func (u *upstream) bigLayer(t *testing.T, ref string) string {
	t.Helper()
	var image struct{ Layers []model.Layer }
	if err := json.Unmarshal([]byte(succeed(t, "inspect", ref, "--plain-http", "--json")), &image); err != nil {
		t.Fatal(err)
	}
	for _, l := range image.Layers {
		if l.Files[0].Path == bigFile {
			return "/blobs/" + l.Digest.String()
		}
	}
	t.Fatalf("no layer has %s", bigFile)
	return ""
}

// request selects requests.
type request func(*http.Request) bool

func every(*http.Request) bool { return true }

func method(m string) request {
	return func(r *http.Request) bool { return r.Method == m }
}

// reads selects GET requests whose path contains part.
func reads(part string) request {
	return func(r *http.Request) bool { return r.Method == http.MethodGet && strings.Contains(r.URL.Path, part) }
}

// readsBut selects GET requests for blobs whose path does not contain part.
func readsBut(part string) request {
	blobs, but := reads("/blobs/"), reads(part)
	return func(r *http.Request) bool { return blobs(r) && !but(r) }
}

const forever = 1 << 40

// fails returns a fault for the first times requests that pick selects.
func fails(pick request, times int64, f registryserver.Fault) fault {
	var seen atomic.Int64
	return func(r *http.Request) registryserver.Fault {
		if !pick(r) || seen.Add(1) > times {
			return registryserver.Fault{}
		}
		return f
	}
}

// status returns an error status. The client can retry at once, so that no test has to wait.
func status(code int) registryserver.Fault {
	return registryserver.Fault{Status: code, Header: http.Header{"Retry-After": {"0"}}}
}

const bigFile = "model-00001-of-00001.safetensors"

// writeModel writes a model with one file of size bytes, bigFile, and some small ones.
func writeModel(t *testing.T, size int) (dir string, files map[string][]byte) {
	t.Helper()
	big := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size >> 20)}).Read(big) // never fails
	files = map[string][]byte{
		bigFile:               big,
		"config.json":         []byte(`{"model_type":"qwen3"}`),
		"empty":               {},
		"分词器/a tokenizer.txt": []byte("a b c"),
	}
	dir = t.TempDir()
	for name, content := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir, files
}

// checkTree checks that dir has exactly the files of want.
func checkTree(t *testing.T, dir string, want map[string][]byte) {
	t.Helper()
	got := map[string]bool{}
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		got[name] = true
		if expected, ok := want[name]; !ok {
			t.Errorf("%s is an additional file", path)
		} else if err := compareFile(path, expected); err != nil {
			t.Error(err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != len(want) {
		t.Errorf("%d files, want %d", len(got), len(want))
	}
}

// checkEmpty checks that a command has left no files in dir.
func checkEmpty(t *testing.T, dir string) {
	t.Helper()
	left, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range left {
		t.Errorf("left behind: %s", entry.Name())
	}
}

// checkRefused checks a failed run: exit code 1, no output on stdout, and an error that contains want on the last line of stderr.
func checkRefused(t *testing.T, res result, want string) {
	t.Helper()
	if res.code != 1 {
		t.Errorf("exit code %d, want 1", res.code)
	}
	if res.stdout != "" {
		t.Errorf("a failed command prints to stdout: %q", res.stdout)
	}
	lines := strings.Split(strings.TrimSpace(res.stderr), "\n")
	last := lines[len(lines)-1]
	if !strings.HasPrefix(last, "shoal: ") || !strings.Contains(last, want) {
		t.Errorf("the last line of stderr is %q, want %q in it", last, want)
	}
	if strings.Contains(res.stderr, "goroutine ") {
		t.Errorf("a panic:\n%s", res.stderr)
	}
}

// gate lets a number of uploaded bytes pass. Then it blocks the current request until opened is closed.
type gate struct {
	left    atomic.Int64
	held    context.Context // of the blocked request
	reached chan struct{}   // closed when a request is blocked
	opened  chan struct{}
	once    sync.Once
}

func newGate(pass int64) *gate {
	g := &gate{reached: make(chan struct{}), opened: make(chan struct{})}
	g.left.Store(pass)
	return g
}

func (g *gate) fault(r *http.Request) registryserver.Fault {
	if r.Method == http.MethodPatch {
		r.Body = &gatedBody{r.Body, r.Context(), g}
	}
	return registryserver.Fault{}
}

type gatedBody struct {
	io.ReadCloser
	request context.Context // ends with the request
	gate    *gate
}

func (b *gatedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.gate.left.Add(-int64(n)) < 0 {
		b.gate.once.Do(func() {
			b.gate.held = b.request
			close(b.gate.reached)
			<-b.gate.opened
		})
	}
	return n, err
}

// pushed is the output of shoal push --json.
type pushed struct {
	Digest       string `json:"digest"`
	Layers       int    `json:"layers"`
	LayersReused int    `json:"layers_reused"`
	BytesRead    int64  `json:"bytes_read"`
	BytesSent    int64  `json:"bytes_sent"`
}

// parseResult decodes the JSON object on the last line of stdout.
func parseResult[T any](t *testing.T, stdout string) (result T) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &result); err != nil {
		t.Fatalf("last line of stdout: %v\n%s", err, stdout)
	}
	return result
}

// A push that was killed continues where it was. Until then, the image is not visible.
func TestKilledPushContinues(t *testing.T) {
	t.Parallel()
	const (
		size  = 24 << 20
		chunk = 8 << 20 // a push sends, and can lose, this much at a time
	)
	reg := newUpstream(t, nil)
	dir, files := writeModel(t, size)
	ref := reg.host + "/models/killed:v1"
	push := []string{"push", dir, ref, "--plain-http", "--json", "--parallel", "1", "--state", t.TempDir()}

	held := newGate(2*chunk + chunk/2)
	reg.set(held.fault)
	first := begin(t, shoal(t, push...))
	wait.Receive(t, "a request that the registry holds", held.reached)
	first.signal(syscall.SIGKILL)
	if res := first.wait(); res.code != -1 {
		t.Fatalf("the first push was not killed, its exit code is %d\n%s", res.code, res.stderr)
	}
	close(held.opened)
	wait.Receive(t, "the end of the held request", held.held.Done())
	reg.set(nil)
	if res := finish(t, shoal(t, "inspect", ref, "--plain-http")); res.code != 1 {
		t.Errorf("a killed push is visible: %s", res.stdout)
	}

	got := parseResult[pushed](t, succeed(t, push...))
	const before = 2 * chunk // the registry had accepted this much, and the state file said so
	if got.BytesSent > size-before+1<<20 {
		t.Errorf("the second push sent %d of %d bytes", got.BytesSent, size)
	}
	if got.BytesRead > size-before+1<<20 {
		t.Errorf("the second push read %d of %d bytes", got.BytesRead, size)
	}
	if all := reg.Received(); all > size+2*chunk {
		t.Errorf("the registry received %d bytes for %d", all, size)
	}
	out := filepath.Join(t.TempDir(), "out")
	succeed(t, "pull", ref, out, "--plain-http")
	checkTree(t, out, files)

	// Another push knows the files by their stored checksums, and reads nothing.
	again := parseResult[pushed](t, succeed(t, push...))
	if again.Digest != got.Digest || again.BytesRead != 0 || again.LayersReused != again.Layers {
		t.Errorf("push of the same files: %+v, want %s again, read nothing", again, got.Digest)
	}
}

// A push succeeds in spite of temporary faults of the registry, and names permanent ones.
func TestPushOverFaults(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir, files := writeModel(t, 17<<20)
	for name, tc := range map[string]struct {
		fault fault
		want  string // "" means that the push succeeds
	}{
		"401":                      {fails(every, forever, status(http.StatusUnauthorized)), "docker login"},
		"403":                      {fails(method(http.MethodPost), forever, status(http.StatusForbidden)), "ask for the right"},
		"404 of the repository":    {fails(method(http.MethodPost), forever, status(http.StatusNotFound)), "check the repository's name"},
		"429 for a while":          {fails(method(http.MethodPatch), 3, status(http.StatusTooManyRequests)), ""},
		"429 permanently":          {fails(method(http.MethodPatch), forever, status(http.StatusTooManyRequests)), "limits the rate"},
		"503 for a while":          {fails(every, 3, status(http.StatusServiceUnavailable)), ""},
		"503 permanently":          {fails(method(http.MethodPut), forever, status(http.StatusServiceUnavailable)), "look at its health"},
		"500 once":                 {fails(method(http.MethodPatch), 1, status(http.StatusInternalServerError)), ""},
		"uploads lost for a while": {fails(method(http.MethodPatch), 2, status(http.StatusNotFound)), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reg := newUpstream(t, nil)
			ref := reg.host + "/models/faults:v1"
			push := []string{"push", dir, ref, "--plain-http", "--state", t.TempDir()}
			reg.set(tc.fault)
			res := finish(t, shoal(t, push...))
			reg.set(nil)
			if tc.want != "" {
				checkRefused(t, res, tc.want)
				if !strings.Contains(res.stderr, reg.host) {
					t.Errorf("stderr does not name the registry: %s", res.stderr)
				}
				checkRefused(t, finish(t, shoal(t, "inspect", ref, "--plain-http")), "not found")
				succeed(t, push...) // a failed push leaves nothing that prevents the next one
			} else if res.code != 0 {
				t.Fatalf("exit code %d\n%s", res.code, res.stderr)
			}
			out := filepath.Join(t.TempDir(), "out")
			succeed(t, "pull", ref, out, "--plain-http")
			checkTree(t, out, files)
		})
	}
}

// A pull succeeds in spite of temporary faults of the registry, and names permanent ones.
func TestPullOverFaults(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir, files := writeModel(t, 17<<20)
	first := newUpstream(t, nil)
	ref := first.host + "/models/faults:v1"
	succeed(t, "push", dir, ref, "--state", t.TempDir())
	layer := first.bigLayer(t, ref)
	const manifests = "/manifests/"
	hasWrongByte := func(at int64) fault {
		inLayer := fails(reads(layer), forever, registryserver.Fault{At: at, Flip: true})
		return func(r *http.Request) registryserver.Fault { return inLayer(r).InFile(r) }
	}
	for name, tc := range map[string]struct {
		fault fault
		want  string // "" means that the pull succeeds
	}{
		"401":             {fails(every, forever, status(http.StatusUnauthorized)), "docker login"},
		"403":             {fails(every, forever, status(http.StatusForbidden)), "ask for the right"},
		"404 of the tag":  {fails(every, forever, status(http.StatusNotFound)), "check the repository's name"},
		"404 of a layer":  {fails(reads(layer), forever, status(http.StatusNotFound)), "not found"},
		"429 for a while": {fails(every, 5, status(http.StatusTooManyRequests)), ""},
		"429 permanently": {fails(reads(layer), forever, status(http.StatusTooManyRequests)), "limits the rate"},
		"503 for a while": {fails(reads(layer), 3, status(http.StatusServiceUnavailable)), ""},
		"503 permanently": {fails(every, forever, status(http.StatusServiceUnavailable)), "look at its health"},
		"500 once":        {fails(reads(layer), 1, status(http.StatusInternalServerError)), ""},
		"short bodies":    {fails(reads(layer), 2, registryserver.Fault{At: 100 << 10, Cut: true}), ""},
		"a wrong byte":    {hasWrongByte(9 << 20), "the file table says"},
		"a wrong header":  {hasWrongByte(0), "contradicts the file table"},
		"a wrong table":   {fails(readsBut(layer), forever, registryserver.Fault{At: 99, Flip: true}), "mismatched digest"},
		"a wrong index":   {fails(reads(manifests), forever, registryserver.Fault{At: 99, Flip: true}), "mismatched digest"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reg := newUpstream(t, nil)
			ref := reg.host + "/models/faults:v1"
			reg.copyFrom(t, first.dir)
			out := filepath.Join(t.TempDir(), "out")
			reg.set(tc.fault)
			res := finish(t, shoal(t, "pull", ref, out))
			reg.set(nil)
			if tc.want != "" {
				checkRefused(t, res, tc.want)
				succeed(t, "pull", ref, out)
			} else if res.code != 0 {
				t.Fatalf("exit code %d\n%s", res.code, res.stderr)
			}
			if left, err := os.ReadDir(filepath.Dir(out)); err != nil || len(left) != 1 {
				t.Errorf("left behind: %v %v", left, err)
			}
			checkTree(t, out, files)
		})
	}
}

// A private registry needs the credentials of the docker configuration.
func TestPrivateRegistry(t *testing.T) {
	t.Parallel()
	reg := newUpstream(t, map[string]string{"ann": "secret"})
	dir, files := writeModel(t, 1<<20)
	ref := reg.host + "/models/private:v1"
	login := func(cmd *exec.Cmd, password string) *exec.Cmd {
		config := t.TempDir()
		token := base64.StdEncoding.EncodeToString([]byte("ann:" + password))
		raw := fmt.Appendf(nil, `{"auths":{%q:{"auth":%q}}}`, reg.host, token)
		if err := os.WriteFile(filepath.Join(config, "config.json"), raw, 0o600); err != nil {
			t.Fatal(err)
		}
		cmd.Env = append(cmd.Env, "DOCKER_CONFIG="+config) // the last value counts
		return cmd
	}
	push := func() *exec.Cmd { return shoal(t, "push", dir, ref, "--plain-http", "--state", t.TempDir()) }
	checkRefused(t, finish(t, push()), "docker login "+reg.host)
	wrong := finish(t, login(push(), "wrong"))
	checkRefused(t, wrong, "docker login "+reg.host)
	if strings.Contains(wrong.stderr, "wrong") {
		t.Errorf("the password is in the message: %s", wrong.stderr)
	}
	if res := finish(t, login(push(), "secret")); res.code != 0 {
		t.Fatalf("exit code %d\n%s", res.code, res.stderr)
	}

	parent := t.TempDir()
	out := filepath.Join(parent, "out")
	checkRefused(t, finish(t, shoal(t, "pull", ref, out, "--plain-http")), "docker login "+reg.host)
	checkEmpty(t, parent)
	if res := finish(t, login(shoal(t, "pull", ref, out, "--plain-http"), "secret")); res.code != 0 {
		t.Fatalf("exit code %d\n%s", res.code, res.stderr)
	}
	checkTree(t, out, files)
}

// After a Retry-After header, a pull waits for this time.
func TestPullWaitsForRetryAfter(t *testing.T) {
	t.Parallel()
	reg := newUpstream(t, nil)
	dir, files := writeModel(t, 1<<20)
	ref := reg.host + "/models/limited:v1"
	succeed(t, "push", dir, ref, "--plain-http", "--state", t.TempDir())

	var mu sync.Mutex
	var limited, next time.Time
	reg.set(func(*http.Request) registryserver.Fault {
		mu.Lock()
		defer mu.Unlock()
		switch now := time.Now(); {
		case limited.IsZero():
			limited = now
			return registryserver.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}}
		case next.IsZero():
			next = now
		}
		return registryserver.Fault{}
	})
	out := filepath.Join(t.TempDir(), "out")
	succeed(t, "pull", ref, out, "--plain-http")
	checkTree(t, out, files)
	if waited := next.Sub(limited); waited < time.Second {
		t.Errorf("the next request came after %v, want 1 s", waited)
	}
}

// After ^C, the folder of a pull does not exist, and the next pull continues where it was.
func TestStoppedPullContinues(t *testing.T) {
	t.Parallel()
	reg := newUpstream(t, nil)
	dir, _ := writeModel(t, 17<<20)
	ref := reg.host + "/models/stopped:v1"
	succeed(t, "push", dir, ref, "--plain-http", "--state", t.TempDir())

	// The registry sends the first bytes of the layer in whatever ranges, and holds all requests for the rest.
	const sent = 12 << 20
	layer := reads(reg.bigLayer(t, ref))
	reg.set(func(r *http.Request) registryserver.Fault {
		first, last := int64(0), int64(sent)
		_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last) // both are optional
		switch {
		case !layer(r) || last < sent:
			return registryserver.Fault{}
		case first < sent:
			return registryserver.Fault{At: sent - first, Cut: true}
		}
		return registryserver.Fault{Wait: make(chan struct{})}
	})
	out := filepath.Join(t.TempDir(), "out")
	pull := begin(t, shoal(t, "pull", ref, out))
	wait.For(t, "the pull has written more than half of the layer", func() (has bool) {
		_ = filepath.Walk(filepath.Dir(out), func(_ string, info fs.FileInfo, err error) error {
			if err == nil && info.Size() >= 10<<20 {
				has = true
			}
			return nil
		})
		return has
	})
	if _, err := os.Lstat(out); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("half a model is visible: %v", err)
	}
	pull.signal(syscall.SIGINT)
	if res := pull.wait(); res.code != 130 || !strings.Contains(res.stderr, "run the same command again to continue") || !strings.HasSuffix(res.stderr, "shoal: interrupted\n") {
		t.Errorf("exit code %d\n%s", res.code, res.stderr)
	}
	reg.set(nil)
	var again struct {
		Received int64 `json:"bytes_received"`
	}
	if err := json.Unmarshal([]byte(succeed(t, "pull", ref, out, "--json")), &again); err != nil {
		t.Fatal(err)
	}
	if again.Received > 9<<20 {
		t.Errorf("the second pull received %d bytes", again.Received)
	}
	if entries, err := os.ReadDir(filepath.Dir(out)); err != nil || len(entries) != 1 {
		t.Errorf("left behind: %v %v", entries, err)
	}
}
