package test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// manyLayers writes a model with 256 layers, which is the limit for an image.
func manyLayers(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for i := range 256 {
		at := filepath.Join(dir, fmt.Sprintf("part-%03d", i))
		if err := os.Mkdir(at, 0o755); err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(at, "weights"), bytes.Repeat([]byte{byte(i)}, 1000))
	}
	return dir
}

// onTerminal runs the program on a terminal, and returns its output.
func onTerminal(t *testing.T, columns uint16, args ...string) string {
	t.Helper()
	cmd := shoal(t, args...)
	terminal, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 24, Cols: columns})
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	shown, _ := io.ReadAll(terminal) // the error is EIO when the program has ended
	if err := cmd.Wait(); err != nil {
		t.Fatalf("shoal %s: %v\n%s", strings.Join(args, " "), err, shown)
	}
	checkFrames(t, string(shown))
	return string(shown)
}

// cursorUp matches the sequence that moves the cursor to the beginning of the last frame, which the next one overwrites.
var cursorUp = regexp.MustCompile(`\x1b\[(\d+)A`)

// checkFrames checks that every frame overwrites all lines of the previous one.
func checkFrames(t *testing.T, shown string) {
	t.Helper()
	at := 0
	for _, m := range cursorUp.FindAllStringSubmatchIndex(shown, -1) {
		if got, lines := shown[m[2]:m[3]], strings.Count(shown[at:m[0]], "\n"); got != fmt.Sprint(lines) {
			t.Errorf("the cursor goes up %s lines after a frame of %d:\n%q", got, lines, shown[at:m[0]])
			return
		}
		at = m[1]
	}
}

// TestManyLayersOnATerminal pushes and pulls a model with 256 layers. SHOAL_TEST_TERMINAL_RUNS sets the number of runs.
func TestManyLayersOnATerminal(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	runs := 2
	if s := os.Getenv("SHOAL_TEST_TERMINAL_RUNS"); s != "" {
		if _, err := fmt.Sscan(s, &runs); err != nil {
			t.Fatal(err)
		}
	}
	dir := manyLayers(t)
	for i := range runs {
		reg := newUpstream(t, nil)
		ref := fmt.Sprintf("%s/models/many:v%d", reg.host, i)
		columns := uint16(40 + 40*(i%3))
		if shown := onTerminal(t, columns, "push", dir, ref, "--state", t.TempDir()); !strings.Contains(shown, "256 layers, ") {
			t.Errorf("push shows\n%s", shown)
		}
		if shown := onTerminal(t, columns, "pull", ref, filepath.Join(t.TempDir(), "out")); !strings.Contains(shown, "256 files") {
			t.Errorf("pull shows\n%s", shown)
		}
	}
	t.Logf("%d pushes and pulls", runs)
}

// A transfer continues while the user has stopped the output of the terminal with ^S.
func TestStoppedTerminal(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	reg := newUpstream(t, nil)
	dir := manyLayers(t)
	ref := reg.host + "/models/stuck:v1"
	cmd := shoal(t, "push", dir, ref, "--state", t.TempDir())
	terminal, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 24, Cols: 80})
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	repo := openRepository(t, ref)
	must(t, wait.Poll(wait.Within(t, hangTime), func(ctx context.Context) error {
		_, err := repo.Resolve(ctx, "v1")
		return err
	}))
	succeed(t, "inspect", ref)
	go func() { _, _ = io.Copy(io.Discard, terminal) }()
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// A download, a git clone and a snapshot in the cache of Hugging Face's client result in the same image.
func TestKindsOfFolders(t *testing.T) {
	t.Parallel()
	reg := newUpstream(t, nil)
	download, files := writeModel(t, tier.Pick(1<<20, 17<<20))
	writeFile(t, filepath.Join(download, ".gitattributes"), []byte("*.bin filter=lfs\n"))
	files[".gitattributes"] = []byte("*.bin filter=lfs\n")
	writeFile(t, filepath.Join(download, ".cache/huggingface/download/config.json.metadata"), []byte("abc"))

	clone, hub := t.TempDir(), filepath.Join(t.TempDir(), "models--org--name")
	writeFile(t, filepath.Join(clone, ".git/config"), []byte("url = https://ann:password@example.com"))
	writeFile(t, filepath.Join(hub, "refs/main"), []byte("abc"))
	for name, content := range files {
		writeFile(t, filepath.Join(clone, name), content)
		writeFile(t, filepath.Join(clone, ".git/lfs/objects", digest.FromBytes(content).Encoded()), content)
		blob, link := filepath.Join(hub, "blobs", digest.FromBytes(content).Encoded()), filepath.Join(hub, "snapshots/abc", name)
		writeFile(t, blob, content)
		if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
			t.Fatal(err)
		}
		to, err := filepath.Rel(filepath.Dir(link), blob)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(to, link); err != nil {
			t.Fatal(err)
		}
	}
	var first pushed
	for i, dir := range []string{download, clone, hub, filepath.Join(hub, "snapshots/abc")} {
		// Each has its own repository, so that no layers are reused.
		got := parseResult[pushed](t, succeed(t, "push", dir, fmt.Sprintf("%s/models/way-%d:v1", reg.host, i), "--json", "--state", t.TempDir()))
		if i == 0 {
			first = got
		}
		if diff := cmp.Diff(first, got); diff != "" {
			t.Errorf("%s results in another image than the download: %s", dir, diff)
		}
	}
	res := finish(t, shoal(t, "push", download, reg.host+"/models/some:v1", "--exclude", "*.bin", "--state", t.TempDir()))
	if res.code != 0 || !strings.Contains(res.stdout, " read") {
		t.Errorf("with --exclude: %+v", res)
	}
}

// While a push waits for a registry, it prints why, and for how long.
func TestRetriesAreVisible(t *testing.T) {
	t.Parallel()
	reg := newUpstream(t, nil)
	dir, _ := writeModel(t, 1<<20)
	reg.set(fails(every, 2, registryserver.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}}))
	res := finish(t, shoal(t, "push", dir, reg.host+"/models/busy:v1", "--state", t.TempDir()))
	if want := reg.host + " returned 429, retrying in 1.0 s\n"; res.code != 0 || !strings.Contains(res.stderr, want) {
		t.Errorf("exit code %d, stderr does not say %q:\n%s", res.code, want, res.stderr)
	}
}

// Every error names the cause, and the flag that helps if there is one.
func TestErrorsNameTheCause(t *testing.T) {
	t.Parallel()
	dir, _ := writeModel(t, 1<<20)
	reg := newUpstream(t, nil)
	good := reg.host + "/models/good:v1"
	succeed(t, "push", dir, good, "--state", t.TempDir())
	private := newUpstream(t, map[string]string{"ann": "secret"})
	expired, _ := newTLSUpstream(t, -time.Hour)
	unknown, ca := newTLSUpstream(t, time.Hour)
	helper := t.TempDir()
	writeFile(t, filepath.Join(helper, "config.json"), []byte(`{"credsStore": "nowhere"}`))

	for name, tc := range map[string]struct {
		args []string
		env  string
		want string
	}{
		"no tag":                 {[]string{"pull", reg.host + "/models/good", "out"}, "", "names no image: add a tag, as in " + reg.host + "/models/good:v1"},
		"push without a tag":     {[]string{"push", dir, reg.host + "/models/good"}, "", "add a tag"},
		"no such tag":            {[]string{"inspect", reg.host + "/models/good:v7"}, "", "check the repository's name and the tag"},
		"an expired certificate": {[]string{"inspect", expired + "/models/x:v1"}, "", "its certificate has expired"},
		"an unknown authority":   {[]string{"inspect", unknown + "/models/x:v1"}, "", "--ca"},
		"a wrong --ca":           {[]string{"inspect", unknown + "/models/x:v1", "--ca", filepath.Join(dir, "config.json")}, "", "holds no certificate in PEM format"},
		"the right --ca":         {[]string{"inspect", unknown + "/models/x:v1", "--ca", ca}, "", "not found"},
		"no credential helper":   {[]string{"inspect", private.host + "/models/good:v1"}, "DOCKER_CONFIG=" + helper, "credential helper that does not work"},
		"no such host":           {[]string{"inspect", "registry.invalid/models/x:v1"}, "", "there is no host of this name"},
		"plain HTTP elsewhere":   {[]string{"inspect", remoteAddress(t, reg) + "/models/good:v1"}, "", "--plain-http"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := shoal(t, tc.args...)
			if tc.env != "" {
				cmd.Env = append(cmd.Env, tc.env)
			}
			checkRefused(t, finish(t, cmd), tc.want)
		})
	}
}

// remoteAddress returns an address of the registry that does not look like a loopback address.
func remoteAddress(t *testing.T, reg *upstream) string {
	t.Helper()
	_, port, err := net.SplitHostPort(reg.host)
	if err != nil {
		t.Fatal(err)
	}
	return "0.0.0.0:" + port
}

// newTLSUpstream starts a registry with HTTPS. Its certificate expires after valid. ca is the file of its certificate authority,
// which the system does not trust.
func newTLSUpstream(t *testing.T, valid time.Duration) (host, ca string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(valid), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	ca = filepath.Join(t.TempDir(), "ca.crt")
	writeFile(t, ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	reg := newUpstream(t, nil, func(c *registryserver.Config) {
		c.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	})
	return reg.host, ca
}

// If the mirror cannot deliver, the node reports the cause, and the mirror logs it.
func TestMirrorNamesTheCause(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	r.addAnyModel()
	for name, tc := range map[string]struct {
		flags []string
		want  string
		log   string
	}{
		"another registry":          {[]string{"--upstream", "other.test=http://" + r.upstream.host}, "this mirror does not serve the registry", ""},
		"an upstream of plain HTTP": {[]string{"--upstream", r.upstream.host + "=https://" + r.upstream.host}, "write http:// before its address", "write http:// before its address"},
	} {
		t.Run(name, func(t *testing.T) {
			mirror := r.start(r.NewMirror("mirror-"+tc.want[:2], tc.flags...))
			r.Mirror = mirror
			node := r.addNode()
			r.setDesired("v1")
			r.awaitError(node, "v1", tc.want)
			if !strings.Contains(mirror.Log(), tc.log) {
				t.Errorf("the mirror's log does not say %q:\n%s", tc.log, mirror.Log())
			}
		})
	}
}
