package mirror

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestQuirksOfUpstreams: the mirror, and a node without a mirror, cope with the same answers as push and pull.
func TestQuirksOfUpstreams(t *testing.T) {
	t.Parallel()
	plain := newRig(t)
	d, blob := plain.push(mib)
	image := plain.pushTag("v1", "one")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: plain.upstream.Addr().String()})
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	for name, quirk := range registrytest.Quirks() {
		t.Run(name, func(t *testing.T) {
			front := httptest.NewServer(quirk(proxy))
			t.Cleanup(front.Close)
			upstream := plain.upstreamConfig()
			upstream.Registry = front.Listener.Addr().String()
			r := &rig{t: t, client: &http.Client{Transport: &http.Transport{}}}
			r.start(Config{Dir: t.TempDir(), Retry: testRetry(), TagTTL: 1, Upstreams: []Upstream{upstream}})
			for range 2 { // the second time, the mirror asks whether its copies still apply
				for _, reference := range []string{"v1", image.Digest.String()} {
					got := r.get(manifestPath(reference))
					if got.header.Get("Docker-Content-Digest") != image.Digest.String() || got.header.Get("Content-Type") != image.MediaType {
						t.Errorf("%s: %d %v %.300s", reference, got.status, got.header, got.body)
					}
				}
				if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
					t.Errorf("%d %.300q %v", got.status, got.body, got.err)
				}
				r.mirror.manifests.ExpireAnswers()
			}

			direct, err := registry.Open(upstream.Registry+"/"+repoName, registry.Config{
				PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential), Retry: testRetry(),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer direct.Close()
			if state, err := mirrorclient.ConfirmBlob(wait.Context(t), direct, d, false); err != nil || state.Size != mib {
				t.Errorf("without a mirror: %+v, %v", state, err)
			}
		})
	}
}
