package mirror

import (
	"bytes"
	"net/http"
	"testing"

	"golang.org/x/time/rate"
)

// TestUpstreamLimit: the bytes of all blobs of an upstream share one limit, and each byte counts once.
func TestUpstreamLimit(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Upstreams[0].BytesPerSecond = 1 << 30 })
	up, err := r.mirror.upstreams.Find("reg.example.com")
	if err != nil || up.Limit == nil || up.Quick.Limit != up.Limit {
		t.Fatal("an upstream has one limit")
	}
	// Each byte of a blob counts once, however its ranges are split. Manifests do not count.
	d, blob := r.push(9*mib + 1)
	r.pushTag("v1", "config")
	up.Limit = rate.NewLimiter(1e-9, len(blob)+5)
	if got := r.get(blobPath(d)); got.err != nil || !bytes.Equal(got.body, blob) {
		t.Fatalf("%d, %v", got.status, got.err)
	}
	if got := r.get("/v2/" + repoName + "/manifests/v1"); got.status != http.StatusOK {
		t.Fatalf("%d, %v", got.status, got.err)
	}
	if left := int(up.Limit.Tokens()); left != 5 {
		t.Errorf("%d bytes are left of the limit, want 5", left)
	}
}
