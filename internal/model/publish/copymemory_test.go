package publish_test

import (
	"log/slog"
	"net/http"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestCopyMemory checks that the memory for a copy does not grow with the size of the blob. It
// counts all allocations, so the garbage collector has no influence. The clock is virtual and the
// ranges arrive in order, so the load of the machine does not change how many the copy holds.
func TestCopyMemory(t *testing.T) {
	tier.Long(t)
	const size, limit = 128 << 20, 64 << 20
	east, west := newRegistry(t), newRegistry(t)
	pack := publish.PackConfig{Source: &zeroSource{size: size}, Target: east.open("zero"), Tag: "v1"}
	if _, err := publish.Pack(wait.Context(t), pack); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		from, to := east.openWithoutSockets(t, "zero"), west.openWithoutSockets(t, "zero")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		copied := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1", StateDir: t.TempDir()})
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		t.Logf("%d MiB allocated for %d MiB", allocated>>20, copied.BytesSent>>20)
		if allocated > limit || copied.BytesSent < size {
			t.Errorf("want at most %d MiB for %d MiB", limit>>20, size>>20)
		}
	})
}

// openWithoutSockets opens a repository for a test with testing/synctest. Blobs come straight from
// their files, because distribution allocates 4 MiB for each request.
func (r *testRegistry) openWithoutSockets(t *testing.T, name string) *registry.Repository {
	t.Helper()
	network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, sum, isBlob := strings.Cut(req.URL.Path, "/blobs/sha256:")
		if isBlob && req.Method == http.MethodGet {
			awaitEarlierRanges(req)
			blobs := filepath.Join(r.dir, "docker/registry/v2/blobs/sha256")
			http.ServeFile(w, req, filepath.Join(blobs, sum[:2], sum, "data"))
			return
		}
		quiet := distributionapp.WithLogger(req.Context(), slog.New(slog.DiscardHandler))
		r.app.ServeHTTP(w, req.WithContext(quiet))
	}))
	repo, err := registry.Open(r.host+"/"+name, registry.Config{
		PlainHTTP:  true,
		Credential: auth.StaticCredential("", auth.EmptyCredential),
		Dial:       network.Dial,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(repo.Close)
	return repo
}

// awaitEarlierRanges returns when the ranges before that of req have arrived: the virtual clock moves only while all
// goroutines wait. Otherwise, the scheduler decides how many ranges pile up behind a late one. Package readahead tests
// the limit for those.
func awaitEarlierRanges(req *http.Request) {
	first, _, _ := strings.Cut(strings.TrimPrefix(req.Header.Get("Range"), "bytes="), "-")
	if offset, err := strconv.Atoi(first); err == nil {
		time.Sleep(time.Duration(offset>>20) * time.Nanosecond)
	}
}
