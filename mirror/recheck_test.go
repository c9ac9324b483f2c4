package mirror

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// damage changes the first byte of the mirror's only blob, but not the file's time, as a broken disk does.
func damage(t *testing.T, dir string) {
	t.Helper()
	data, err := filepath.Glob(filepath.Join(dir, "store", "blobs", "*", "data"))
	if err != nil || len(data) != 1 {
		t.Fatalf("%v, %v", data, err)
	}
	info, err := os.Stat(data[0])
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(data[0])
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(data[0], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{^content[0]}, 0); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(data[0], time.Time{}, info.ModTime()); err != nil {
		t.Fatal(err)
	}
}

// TestRecheck: a byte that the disk changed is sent until a node reports wrong bytes. Then the blob is read from
// upstream again.
func TestRecheck(t *testing.T) {
	dir := t.TempDir()
	r := newRig(t, func(c *Config) { c.Dir = dir })
	d, blob := r.push(9 * mib)
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
		t.Fatalf("%d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	report := func() {
		t.Helper()
		if got := r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.WrongBytesHeader, "1"); got.status != http.StatusOK {
			t.Fatalf("%d %v", got.status, got.err)
		}
	}
	damage(t, dir)
	if got := r.get(blobPath(d), "Range", "bytes=0-9"); bytes.Equal(got.body, blob[:10]) {
		t.Fatal("the damaged byte is not sent: the test shows nothing")
	}
	r.asked()
	report()
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
		t.Errorf("after the report: %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	if len(r.asked()) == 0 {
		t.Error("upstream was not asked")
	}
	// The new copy is right. Further reports cost upstream nothing, and the disk one check.
	report()
	report()
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
		t.Errorf("after wrong reports: %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	if asked := r.asked(); len(asked) != 0 {
		t.Errorf("wrong reports caused requests to upstream: %v", asked)
	}
}
