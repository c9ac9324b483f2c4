package test

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// If the registry or the mirror does not answer, containerd gets an error for a manifest, and asks the registry itself. The second
// request gets this error sooner.
func TestUnresponsive(t *testing.T) {
	t.Parallel()
	for name, silence := range map[string]func(*region){
		"the registry": func(r *region) {
			gate := make(chan struct{})
			r.t.Cleanup(func() { close(gate) })
			r.upstream.set(func(*http.Request) registryserver.Fault { return registryserver.Fault{Wait: gate} })
		},
		"the mirror": func(r *region) { must(r.t, r.Mirror.Signal(syscall.SIGSTOP)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 0)
			config := t.TempDir()
			r.addNode(r.containerdFlags(config)...)
			path := r.containerdPath(config)
			path.client.Timeout = time.Minute // containerd waits longer; each answer takes some seconds
			silence(r)
			for _, tag := range []string{"v1", "v2"} {
				begun := time.Now()
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, path.url+"/v2/models/m/manifests/"+tag+"?ns="+r.upstream.host, http.NoBody)
				if err != nil {
					t.Fatal(err)
				}
				resp, err := path.client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
				t.Logf("%s: %s after %.1f s", tag, resp.Status, time.Since(begun).Seconds())
				if resp.StatusCode < 400 {
					t.Errorf("%s: %s", tag, resp.Status)
				}
			}
		})
	}
}
