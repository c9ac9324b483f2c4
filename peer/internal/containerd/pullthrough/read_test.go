package pullthrough

import (
	"bytes"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestWrongBlobIsNeverComplete: if the first copy of a blob is wrong, its readers do not get all of its bytes.
func TestWrongBlobIsNeverComplete(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	const size = 1<<20 + 5
	d, content := r.PushBlob(size, 11)
	var requests atomic.Int32
	r.SetFault(func(req *http.Request) registryserver.Fault {
		first := peertest.BlobOf(req) == d.String() && req.Method == http.MethodGet && requests.Add(1) == 1
		return registryserver.Fault{Flip: first, At: 1}
	})
	for name, off := range map[string]int64{"the whole blob": 0, "its end": 100} {
		if got, _, err := r.ReadBlob(wait.Context(t), n, d, off, size-off); err == nil && !bytes.Equal(got, content[off:]) {
			t.Errorf("%s: all bytes were read, and some are wrong", name)
		}
	}
	if got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, size); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the next reader gets %d bytes, %v", len(got), err)
	}
}

// TestBlobChangesOnDisk: if a blob on the disk is damaged, its next reader fails at most once.
func TestBlobChangesOnDisk(t *testing.T) {
	errWrong := errors.New("all bytes were read, and some are wrong")
	for name, later := range map[string]time.Duration{"with another time": time.Second, "with the same time": 0} {
		t.Run(name, func(t *testing.T) {
			r := peertest.NewRegion(t)
			n := newNode(r)
			const size = 1 << 20
			d, content := r.PushBlob(size, 12)
			read := func() error {
				got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, size)
				if err == nil && !bytes.Equal(got, content) {
					err = errWrong
				}
				return err
			}
			if err := read(); err != nil {
				t.Fatal(err)
			}
			n.mu.Lock()
			pulled := n.blobs[blobKey{d, r.Host()}]
			n.mu.Unlock()
			if err := pulled.layer.Wait(wait.Context(t)); err != nil { // then it is synced, and read from the disk
				t.Fatal(err)
			}
			files, err := filepath.Glob(filepath.Join(n.dir, "store", "blobs", d.Encoded()+"-raw*", "data"))
			if err != nil || len(files) != 1 {
				t.Fatalf("files of the blob: %v, %v", files, err)
			}
			info, err := os.Stat(files[0])
			if err != nil {
				t.Fatal(err)
			}
			peertest.Flip(t, files[0], 1000)
			if err := os.Chtimes(files[0], time.Time{}, info.ModTime().Add(later)); err != nil {
				t.Fatal(err)
			}
			n.received.Clear() // as if nobody had received it recently
			if err := read(); err == nil || later > 0 && errors.Is(err, errWrong) {
				t.Errorf("the first reader: %v", err)
			}
			wait.Until(t, func() error {
				err := read()
				if errors.Is(err, errWrong) {
					t.Error("another reader gets wrong bytes")
				}
				return err
			})
		})
	}
}
