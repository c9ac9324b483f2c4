package mirror

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// Harbor's proxy cache answers HEAD with 404 until somebody has read the blob.
func TestUpstreamThatFetchesOnGet(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d, content := r.push(1000)
	r.setFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodHead {
			return registryserver.Fault{Status: http.StatusNotFound}
		}
		return registryserver.Fault{}
	})
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, content) {
		t.Errorf("%d %.200s %v", got.status, got.body, got.err)
	}
	if state, err := mirrorclient.ConfirmBlob(wait.Context(t), r.open(repoName), d, false); err != nil || state.Size != 1000 {
		t.Errorf("without a mirror: %+v, %v", state, err)
	}
}

// Amazon ECR answers an expired login with 403.
func TestUpstreamLoginExpires(t *testing.T) {
	t.Parallel()
	var valid atomic.Int64
	r := newRig(t, func(c *Config) {
		c.Upstreams[0].Credential = func(context.Context, string, string) (auth.Credential, error) {
			return auth.Credential{Username: "AWS", Password: fmt.Sprint(valid.Load())}, nil
		}
	})
	r.pushTag("v1", "one")
	r.pushTag("v2", "two")
	r.setFault(func(req *http.Request) registryserver.Fault {
		switch _, password, ok := req.BasicAuth(); {
		case !ok:
			return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {`Basic realm="r"`}}}
		case password != fmt.Sprint(valid.Load()):
			return registryserver.Fault{Status: http.StatusForbidden}
		}
		return registryserver.Fault{}
	})
	for _, tag := range []string{"v1", "v2"} {
		if got := r.get(manifestPath(tag)); got.status != http.StatusOK {
			t.Errorf("%s: %d %s %v", tag, got.status, got.body, got.err)
		}
		valid.Add(1)
	}
}
