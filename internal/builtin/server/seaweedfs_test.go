package server

import (
	"fmt"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/testkit/seaweedtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// startSeaweedFS returns the address of a server with the bucket "models".
func startSeaweedFS(t *testing.T) *url.URL {
	programs := os.Getenv("SHOAL_THIRDPARTY")
	if programs == "" {
		t.Skip("run make test-thirdparty")
	}
	args, port := seaweedtest.Args(t, "key", "secret")
	weed := exec.CommandContext(t.Context(), programs+"/bin/weed", args...)
	weed.Dir = t.TempDir()
	must(t, weed.Start())
	t.Cleanup(func() { weed.Wait() }) // it is killed
	address := &url.URL{Scheme: "http", Host: "127.0.0.1:" + port}
	wait.Until(t, func() error {
		return exec.CommandContext(t.Context(), programs+"/bin/rclone", "mkdir", ":s3:models",
			"--s3-provider=SeaweedFS", "--s3-endpoint="+address.String(),
			"--s3-access-key-id=key", "--s3-secret-access-key=secret").Run()
	})
	return address
}

// TestHistoriesOnSeaweedFS: version 4.18 omits keys if empty folders fill the end of a page. So
// another repository takes most of the first page, and the rest of it moves through the history's.
func TestHistoriesOnSeaweedFS(t *testing.T) {
	store := httputil.NewSingleHostReverseProxy(startSeaweedFS(t))
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f := newFixture(t)
			f.bucket = &bucketstore.Config{URL: fmt.Sprint("s3://models/shoal", seed), Limit: 1 << 40, Handover: time.Nanosecond}
			h := newHistory(f, store, seed)
			other := h.client.push("a/a", "v1", manifestOf("other"))
			for i := range 1000 {
				earlier := path.Join(layout{}.in("a/a", tagsDir), "v1/index/sha256", fmt.Sprintf("%064d", i), "link")
				must(t, h.files.PutContent(t.Context(), earlier, []byte(other.Digest)))
				if i >= 960 && i%4 == 0 {
					h.run(12)
				}
			}
			keys := 0
			must(t, h.server.Load().layout.files.Walk(t.Context(), "/", func(found driver.FileInfo) error {
				if !found.IsDir() {
					keys++
				}
				return nil
			}))
			if t.Logf("the bucket lists %d keys", keys); keys <= 1000 {
				t.Error("they fit on one page")
			}
			must(t, h.client.read("a/a", other))

			must(t, h.client.untag("a/a", "v1"))
			for len(h.tagged) > 0 {
				h.step(h.deleteTag)
			}
			h.settle()
			if blobs, err := h.server.Load().layout.below(t.Context(), blobsDir, 3); err != nil || len(blobs) > 0 {
				t.Errorf("these blobs are left: %v, %v", blobs, err)
			}
		})
	}
}
