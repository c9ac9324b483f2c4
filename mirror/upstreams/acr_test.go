package upstreams_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/prometheus/client_golang/prometheus"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content/memory"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/acrtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// region is an instance of ACR, and a mirror that reads it.
type region struct {
	acr      *acrtest.Server
	registry *registryserver.Server
	refused  atomic.Int64 // requests to the registry
	mirror   string       // host:port
}

const acrName = "models-registry.cn-hangzhou.cr.aliyuncs.com"

func newRegion(t *testing.T) *region {
	t.Helper()
	r := &region{acr: acrtest.New(acrtest.Config{
		InstanceID: "cri-1", Keys: map[string]string{"AKID": "topsecret"},
		Life: time.Millisecond, // so that each use needs new credentials
	})}
	alibaba := httptest.NewServer(r.acr)
	t.Cleanup(alibaba.Close)
	var guarded atomic.Bool
	var err error
	r.registry, err = registryserver.New(registryserver.Config{Faults: func(req *http.Request) registryserver.Fault {
		challenge, ok := r.acr.Admits(req, alibaba.URL+"/auth")
		if ok || !guarded.Load() {
			return registryserver.Fault{}
		}
		r.refused.Add(1)
		return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {challenge}}}
	}})
	if err != nil {
		t.Fatal(err)
	}
	runUntilEnd(t, r.registry.Run)
	for _, tag := range []string{"v1", "v2", "v3"} {
		r.push(t, tag)
	}
	guarded.Store(true)

	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_ID", "AKID")
	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "topsecret")
	opener := &upstreams.Opener{Registerer: prometheus.NewRegistry()}
	t.Cleanup(opener.Close)
	ups, err := opener.OpenAll([]string{fmt.Sprintf("{name: %s, address: 'http://%s', rate: 1GiB, acr: {instanceId: cri-1, region: cn-hangzhou, endpoint: '%s'}}",
		acrName, r.registry.Addr(), alibaba.URL)})
	if err != nil {
		t.Fatal(err)
	}
	m, err := mirror.New(mirror.Config{Dir: t.TempDir(), Upstreams: ups, Retry: registry.Retry{Tries: 2, Base: time.Millisecond, Max: time.Millisecond}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	runUntilEnd(t, m.Run)
	server := httptest.NewServer(m.Handler())
	t.Cleanup(server.Close)
	r.mirror = strings.TrimPrefix(server.URL, "http://")
	return r
}

// runUntilEnd runs a server until the test ends.
func runUntilEnd(t *testing.T, fn func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- fn(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := wait.Receive(t, "the server stops", done); err != nil {
			t.Error(err)
		}
	})
}

// open opens a repository of the registry, or of the mirror before it.
func (r *region) open(t *testing.T, host, namespace string) *registry.Repository {
	t.Helper()
	repo, err := registry.Open(host+"/ns/model", registry.Config{
		PlainHTTP: true, Namespace: namespace, Credential: auth.StaticCredential("", auth.EmptyCredential),
		Retry: registry.Retry{Tries: 1, Base: time.Millisecond, Max: time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(repo.Close)
	return repo
}

func layerOf(tag string) []byte { return bytes.Repeat([]byte(tag), 300_000) }

func (r *region) push(t *testing.T, tag string) {
	t.Helper()
	repo := r.open(t, r.registry.Addr().String(), "")
	layer, err := oras.PushBytes(wait.Context(t), repo, ocispec.MediaTypeImageLayer, layerOf(tag))
	if err != nil {
		t.Fatal(err)
	}
	manifest, err := oras.PackManifest(wait.Context(t), repo, oras.PackManifestVersion1_1, "application/vnd.test", oras.PackManifestOptions{Layers: []ocispec.Descriptor{layer}})
	if err != nil {
		t.Fatal(err)
	}
	if err := repo.Tag(wait.Context(t), manifest, tag); err != nil {
		t.Fatal(err)
	}
}

// pull pulls an image through the mirror, and verifies it.
func (r *region) pull(t *testing.T, tag string) error {
	t.Helper()
	_, err := oras.Copy(wait.Context(t), r.open(t, r.mirror, acrName), tag, memory.New(), "", oras.DefaultCopyOptions)
	return err
}

// The mirror gets new temporary credentials when the old ones expire. Without the permission for that, it says which
// permission is missing.
func TestMirrorOfACR(t *testing.T) {
	r := newRegion(t)
	if err := r.pull(t, "v1"); err != nil {
		t.Fatal(err)
	}
	if r.acr.Issued() == 0 || r.refused.Load() == 0 {
		t.Fatalf("%d passwords, %d refused requests: the registry is open", r.acr.Issued(), r.refused.Load())
	}

	r.acr.Revoke() // the mirror's credentials are void now
	issued, refused := r.acr.Issued(), r.refused.Load()
	if err := r.pull(t, "v2"); err != nil {
		t.Fatalf("after the first credentials expired: %v", err)
	}
	if r.acr.Issued() == issued || r.refused.Load() == refused {
		t.Errorf("%d passwords, %d refused requests: nothing was renewed", r.acr.Issued(), r.refused.Load())
	}

	r.acr.Deny("AKID")
	r.acr.Revoke()
	err := r.pull(t, "v3")
	var answer *errcode.ErrorResponse
	if !errors.As(err, &answer) || answer.StatusCode != http.StatusForbidden || len(answer.Errors) != 1 {
		t.Fatalf("without the right: %v", err)
	}
	const want = "upstream registry " + acrName + ", repository ns/model: ACR instance cri-1 in cn-hangzhou gives no temporary credentials: " +
		"the keys from env may not do that; allow the action cr:GetAuthorizationToken in a RAM policy (NoPermission, request E069EB86-E6AD-4A98-ADDE-0E993390239A)"
	if got := answer.Errors[0].Message; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if err := r.pull(t, "v1"); err != nil { // the mirror has its tag and its blobs
		t.Errorf("an image that the mirror has: %v", err)
	}
}

// A ModelReplica names only the instance. Its region and OpenAPI follow from the registry's name, and --reach can give the
// OpenAPI another address.
func TestACROfReplicas(t *testing.T) {
	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_ID", "AKID")
	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "topsecret")
	alibaba := httptest.NewServer(acrtest.New(acrtest.Config{InstanceID: "cri-1", Keys: map[string]string{"AKID": "topsecret"}, Life: time.Hour}))
	t.Cleanup(alibaba.Close)
	logins := &upstreams.Opener{Reach: map[string]string{"cr.cn-hangzhou.aliyuncs.com": alibaba.URL}, Registerer: prometheus.NewRegistry()}
	t.Cleanup(logins.Close)
	for _, name := range []string{acrName, "models-registry-vpc.cn-hangzhou.cr.aliyuncs.com", acrName} {
		find, err := logins.ReplicaCredentials("cri-1", name)
		if err != nil {
			t.Fatal(err)
		}
		if found, err := find(wait.Context(t), name); err != nil || found.Password == "" {
			t.Errorf("%s: %v", name, err)
		}
		if found, err := find(wait.Context(t), "elsewhere.example.com"); err != nil || found != auth.EmptyCredential {
			t.Errorf("credentials of %s are given to another host: %v", name, err)
		}
	}
	for _, name := range []string{"registry.example.com", "registry.cn-hangzhou.aliyuncs.com"} {
		if _, err := logins.ReplicaCredentials("cri-1", name); err == nil {
			t.Errorf("%s is taken for an enterprise instance", name)
		}
	}
}
