package distribution

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// signBed has one image in a real built-in registry and in an ordinary one. It stands in for API server and hub.
type signBed struct {
	t                 *testing.T
	client            *Client
	builtIn, ordinary *registry.Repository
	address, trusted  string // of the built-in registry
	image             digest.Digest

	mu       sync.Mutex
	md       v1alpha1.ModelDistribution
	readOnly bool
}

func (b *signBed) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func newSignBed(t *testing.T) *signBed {
	b := &signBed{t: t}
	b.startBuiltIn()
	plain, err := registryserver.New(registryserver.Config{})
	b.must(err)
	var serving sync.WaitGroup
	serving.Go(func() { plain.Run(t.Context()) })
	t.Cleanup(serving.Wait)
	b.ordinary, err = openPlain(t.Context(), plain.Addr().String()+"/a/model")
	b.must(err)
	t.Cleanup(b.ordinary.Close)
	image, err := oras.PackManifest(t.Context(), b.ordinary, oras.PackManifestVersion1_1,
		"a/b", oras.PackManifestOptions{})
	b.must(err)
	b.image = image.Digest
	_, err = publish.Copy(t.Context(),
		publish.CopyConfig{From: b.ordinary, To: b.builtIn, Tag: b.image.String(), ToTag: "v1"})
	b.must(err)
	api := httptest.NewServer(b)
	t.Cleanup(api.Close)
	b.client, err = NewClient(&rest.Config{Host: api.URL, QPS: -1}, "a", true)
	b.must(err)
	return b
}

func openPlain(_ context.Context, reference string) (*registry.Repository, error) {
	return registry.Open(reference,
		registry.Config{PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential)})
}

func (b *signBed) startBuiltIn() {
	ca := filepath.Join(b.t.TempDir(), "ca")
	b.must(certs.CreateCA(ca))
	issue := func(role certs.Role) *certs.Bundle {
		dir := b.t.TempDir()
		b.must(certs.Issue(ca, dir, certs.Identity{Role: role}))
		bundle, err := certs.Load(dir)
		b.must(err)
		return bundle
	}
	s, err := server.New(b.t.Context(), server.Config{
		Dir: b.t.TempDir(), Room: func() (int64, error) { return 1 << 30, nil },
		Logins: func(_ context.Context, _, password string) (builtin.Grant, error) {
			if b.annotation(builtin.UploadAnnotation) != builtin.SigningKeyOf(password) {
				return builtin.Grant{}, server.ErrRefused
			}
			return builtin.SigningGrant("a/model", b.image), nil
		},
	})
	b.must(err)
	front, hub := httptest.NewUnstartedServer(s), issue(certs.Controller)
	front.TLS = issue(certs.Registry).MixedServer()
	front.StartTLS()
	b.t.Cleanup(func() { front.Close(); s.Close() })
	trusted, _ := hub.Trusted()
	b.address, b.trusted = front.Listener.Addr().String(), string(trusted)
	client := builtin.Client{Dial: builtin.DialTo(b.address), TLS: hub.Client(certs.Registry)}
	b.builtIn, err = client.Open("a/model", registry.Config{})
	b.must(err)
	b.t.Cleanup(b.builtIn.Close)
}

func (b *signBed) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.HasSuffix(r.URL.Path, "/portforward") {
		b.forwardPort(w, r)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.Method == http.MethodPost, r.Method == http.MethodPatch && b.readOnly:
		w.WriteHeader(http.StatusForbidden)
		return
	case strings.HasSuffix(r.URL.Path, "/modeldistributions"):
		json.NewEncoder(w).Encode(
			v1alpha1.ModelDistributionList{TypeMeta: b.md.TypeMeta, Items: []v1alpha1.ModelDistribution{b.md}})
		return
	case r.Header.Get("Content-Type") == string(types.JSONPatchType):
		delete(b.md.Annotations, builtin.UploadAnnotation)
	case r.Method == http.MethodPatch:
		json.NewDecoder(r.Body).Decode(&b.md)
		key := b.md.Annotations[builtin.UploadAnnotation]
		b.md.Status.Upload = &v1alpha1.UploadStatus{Key: key, Namespace: "shoal", Authorities: b.trusted}
	}
	json.NewEncoder(w).Encode(&b.md)
}

func (b *signBed) forwardPort(w http.ResponseWriter, r *http.Request) {
	if _, err := httpstream.Handshake(r, w, []string{"portforward.k8s.io"}); err != nil {
		return // the client tries WebSocket first
	}
	data := make(chan httpstream.Stream, 1)
	tunnel := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, replied <-chan struct{}) error {
		if s.Headers().Get(corev1.StreamType) == corev1.StreamTypeData {
			go func() { <-replied; data <- s }()
		}
		return nil
	})
	defer tunnel.Close()
	if conn, err := net.Dial("tcp", b.address); err == nil {
		defer conn.Close()
		stream := <-data
		go io.Copy(stream, conn)
		io.Copy(conn, stream)
	}
}

func (b *signBed) annotation(key string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.md.Annotations[key]
}

// sign runs Sign on a new object whose first image is in repo. change may be nil.
func (b *signBed) sign(repo *registry.Repository, verify bool, flags string, change func()) (string, error) {
	b.mu.Lock()
	b.md, b.readOnly = v1alpha1.ModelDistribution{}, false
	b.md.SetGroupVersionKind(v1alpha1.GroupVersion().WithKind("ModelDistribution"))
	b.md.Namespace, b.md.Name = "a", "m"
	b.md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: repo.Name() + ":v1"}
	b.md.Status.Digest, b.md.Status.FirstImage = b.image.String(), repo.Name()+"@"+b.image.String()
	if change != nil {
		change()
	}
	b.mu.Unlock()
	out, err := os.Create(filepath.Join(b.t.TempDir(), "out"))
	b.must(err)
	defer out.Close()
	err = b.client.Sign(wait.Context(b.t), SignOptions{
		Name: "m", Verify: verify, Flags: strings.Fields(flags), Open: openPlain, Out: out, Progress: out,
	})
	if key := b.annotation(builtin.UploadAnnotation); key != "" && !builtin.IsUploadKey(key) {
		b.t.Error("the login has not ended")
	}
	text, _ := os.ReadFile(out.Name())
	return string(text), err
}

func TestSignFails(t *testing.T) {
	b, dir := newSignBed(t), t.TempDir()
	t.Setenv("PATH", dir)
	if _, err := b.sign(b.ordinary, false, "", nil); err == nil || !strings.Contains(err.Error(), "install cosign") {
		t.Errorf("without cosign: %v", err)
	}
	b.must(os.WriteFile(filepath.Join(dir, "cosign"), []byte("#!/bin/sh\nexit $2\n"), 0o755))
	for _, c := range []struct {
		want, exit string
		change     func()
	}{
		{"cosign has added no signature", "0", nil},
		{"cosign sign: exit status 3", "3", nil},
		{"not packed yet", "0", func() { b.md.Status.Digest = "" }},
		{"upgrade Shoal", "0", func() { b.md.Status.FirstImage = "" }},
		{"not the image of status.digest", "0", func() { b.md.Status.FirstImage = b.builtIn.Name() + ":v1" }},
		{"being uploaded", "0",
			func() { b.md.Annotations = map[string]string{builtin.UploadAnnotation: builtin.KeyOf("p")} }},
		{"ask for a login", "0", func() { b.readOnly = true }},
	} {
		out, err := b.sign(b.builtIn, false, c.exit, c.change)
		if err == nil || !strings.Contains(err.Error(), c.want) || b.annotation(v1alpha1.SignedAtAnnotation) != "" {
			t.Errorf("got %v, want %q\n%s", err, c.want, out)
		}
	}
}

// Each registry gets the signature of another key. After a copy in each direction, cosign finds both in both.
func TestSignWithCosign(t *testing.T) {
	program := os.Getenv("SHOAL_COSIGN")
	if program == "" {
		t.Skip("run make e2e-signatures")
	}
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	t.Setenv("PATH", filepath.Dir(program))
	t.Setenv("TUF_MIRROR", "file://"+t.TempDir()) // some commands look for roots in spite of --trusted-root
	t.Setenv("COSIGN_PASSWORD", "")
	for _, args := range []string{
		"generate-key-pair --output-key-prefix a", "generate-key-pair --output-key-prefix b",
		"trusted-root create --out root.json",
	} {
		if out, err := exec.Command(program, strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args, err, out)
		}
	}
	for name, form := range map[string]string{"bundle": "", "tag": " --new-bundle-format=false"} {
		t.Run(name, func(t *testing.T) {
			b := newSignBed(t)
			sign := form + " --trusted-root root.json --use-signing-config=false --tlog-upload=false --key "
			verify := form + " --trusted-root root.json --insecure-ignore-tlog --key "
			out, err := b.sign(b.builtIn, false, sign+"a.key", nil)
			if err != nil || !strings.Contains(out, b.image.String()) || b.annotation(v1alpha1.SignedAtAnnotation) == "" {
				t.Fatalf("%v\n%s", err, out)
			}
			out, err = b.sign(b.ordinary, false, sign+"b.key", func() { b.readOnly = true })
			if err != nil || !strings.Contains(out, "note: the hub cannot be told") {
				t.Fatalf("%v\n%s", err, out)
			}
			if _, err := b.sign(b.builtIn, true, verify+"b.pub", nil); err == nil {
				t.Error("a key that has not signed is accepted")
			}
			for from, to := range map[*registry.Repository]*registry.Repository{b.builtIn: b.ordinary, b.ordinary: b.builtIn} {
				if n, err := publish.CopySignatures(wait.Context(t), from, to, b.image); n != 1 || err != nil {
					t.Fatalf("copied %d: %v", n, err)
				}
				for _, key := range []string{"a.pub", "b.pub"} {
					if out, err := b.sign(to, true, verify+key, nil); err != nil {
						t.Errorf("%s in %s: %v\n%s", key, to.Name(), err, out)
					}
				}
			}
			if out, err := b.sign(b.builtIn, false, sign+"b.key", nil); err != nil { // it extends a merged list
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// The signature is pushed first, and the registry's cache shows it only some time after cosign.
func TestSignWaitsForCachedList(t *testing.T) {
	b, dir := newSignBed(t), t.TempDir()
	t.Setenv("PATH", dir)
	b.must(os.WriteFile(filepath.Join(dir, "cosign"), []byte("#!/bin/sh\n"), 0o755))
	front := registrytest.Front(t, b.ordinary.Reference.Registry, registrytest.ReferrersAPI(3))
	repo, err := openPlain(t.Context(), front+"/a/model")
	b.must(err)
	defer repo.Close()
	signaturetest.NewKey(t).Sign(t, repo, b.image)
	if out, err := b.sign(repo, false, "", nil); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
