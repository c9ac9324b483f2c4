package mirror

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// failSyncs replaces the open blobs below dir by a device that cannot be synced.
func failSyncs(t *testing.T, dir string) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		name, _ := os.Readlink(link)
		if info, err := os.Stat(name); err == nil && info.Size() >= mib && strings.HasPrefix(name, dir) {
			fd, _ := strconv.Atoi(filepath.Base(link))
			if err := unix.Dup3(int(null.Fd()), fd, unix.O_CLOEXEC); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestFillEndsAfterLostWrites: the fill writes nothing more, because its upstream is silent. A reader
// that has its header sees a broken body, and one that still waits for it gets a status.
func TestFillEndsAfterLostWrites(t *testing.T) {
	dir := t.TempDir()
	r := newRig(t, func(c *Config) { c.Dir, c.Stall, c.Parallel = dir, time.Hour, 1 })
	d, blob := r.push(3 * mib)
	r.setFault(func(*http.Request) registryserver.Fault {
		return registryserver.Fault{Wait: t.Context().Done(), At: 2 * mib}
	})
	// Only the client knows that the header is sent: a reader counts as waiting until it runs again.
	req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, r.url+blobPath(d)+r.query, nil)
	if err != nil {
		t.Fatal(err)
	}
	begun, err := r.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer begun.Body.Close()
	broken, refused := make(chan error, 1), make(chan answer, 1)
	go func() {
		_, err := io.Copy(io.Discard, begun.Body)
		broken <- err
	}()
	wait.For(t, "the fill is in the middle", func() bool { return r.fill(d).Stored == 2*mib })
	go func() { refused <- r.get(blobPath(d), "Range", fmt.Sprintf("bytes=%d-", 2*mib)) }()
	wait.For(t, "both readers wait", func() bool { return r.fill(d).Waiting == 2 })
	failSyncs(t, dir)
	if err := r.mirror.store.Sync(wait.Context(t)); err == nil {
		t.Fatal("no write was lost")
	}
	r.setFault(nil)
	if wait.Receive(t, "the end of the first request", broken) == nil {
		t.Errorf("it has not failed, and its status is %s", begun.Status)
	}
	got := wait.Receive(t, "the end of the second request", refused)
	asksAgain := got.status == http.StatusServiceUnavailable && got.header.Get("Retry-After") != ""
	if !asksAgain || !bytes.Contains(got.body, []byte("check the disk")) {
		t.Errorf("it has status %d: %.500s (%v)", got.status, got.body, got.err)
	}
	wait.For(t, "the blob", func() bool { return bytes.Equal(r.get(blobPath(d)).body, blob) })
}
