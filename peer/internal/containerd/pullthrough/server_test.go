package pullthrough

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

// TestOneTransferForAllReaders: a blob is fetched once, however many readers it has.
func TestOneTransferForAllReaders(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	const size = 9<<20 + 5
	d, content := r.PushBlob(size, 1)
	var readers sync.WaitGroup
	for i := range int64(40) {
		readers.Go(func() {
			off := i * size / 40
			end := (i + 1) * size / 40
			got, from, err := r.ReadBlob(wait.Context(t), n, d, off, end-off)
			if err != nil || from != FromNetwork || !bytes.Equal(got, content[off:end]) {
				t.Errorf("reader %d: %d bytes from %s, %v", i, len(got), from, err)
			}
		})
	}
	readers.Wait()
	if sent := r.Registry.Sent(d); sent != size {
		t.Errorf("the registry has sent %d bytes of %d", sent, size)
	}
	wait.Until(t, func() error { // when the blob is complete, it is read from the disk
		_, from, err := r.ReadBlob(wait.Context(t), n, d, 0, 1)
		if err != nil || from != FromDisk {
			return errors.New("the blob is read from the " + from)
		}
		return nil
	})
}

// releaseAll lets Config.KeepFor pass for all blobs.
func (n *node) releaseAll() {
	n.mu.Lock()
	var all []*pulledBlob
	for _, b := range n.blobs {
		all = append(all, b)
	}
	n.mu.Unlock()
	for _, b := range all {
		n.release(b)
	}
}

// awaitRemoval waits until no blob is on the disk.
func (n *node) awaitRemoval(t *testing.T) {
	t.Helper()
	wait.For(t, "the blob leaves the disk", func() bool {
		n.releaseAll()
		return len(n.store.Blobs()) == 0
	})
}

// TestBlobIsRemoved: a blob leaves the disk after a while, and is fetched again when it is requested.
func TestBlobIsRemoved(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	d, content := r.PushBlob(5<<20, 2)
	for range 2 {
		if got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 5<<20); err != nil || !bytes.Equal(got, content) {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
		n.awaitRemoval(t)
	}
}

// TestBlobBecomesALink: a blob that containerd has stored is on the disk once, because the node's copy becomes a link.
func TestBlobBecomesALink(t *testing.T) {
	r := peertest.NewRegion(t)
	contentStore := t.TempDir()
	n := newNode(r, func(c *Config) { c.ContentStore = contentStore })
	d, blob := r.PushBlob(5<<20, 8)
	if _, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 5<<20); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		whole, err := n.store.OpenVerified(wait.Context(t), d)
		if err != nil {
			return err
		}
		if err := whole.Close(); err != nil {
			t.Fatal(err)
		}
		return nil
	})
	theirs := filepath.Join(contentStore, "blobs", "sha256", d.Encoded())
	peertest.WriteFiles(t, contentStore, map[string][]byte{"blobs/sha256/" + d.Encoded(): blob})
	n.releaseAll()
	wait.Until(t, func() error {
		if info, err := os.Stat(theirs); err != nil || info.Sys().(*syscall.Stat_t).Nlink != 2 {
			return errors.New("the node's copy is no link to containerd's file")
		}
		return nil
	})
	if got, from, err := r.ReadBlob(wait.Context(t), n, d, 0, 5<<20); err != nil || !bytes.Equal(got, blob) || from != FromDisk {
		t.Errorf("read from the %s, %v", from, err)
	}
	wait.Until(t, func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.blobs[blobKey{d, r.Host()}].readers > 0 {
			return errors.New("the blob is still being linked")
		}
		return nil
	})
	if n.RemoveIdle(nil); len(n.store.Blobs()) != 1 {
		t.Error("a full disk loses the link, though it takes no space")
	}

	// When containerd removes its file, the node removes its copy, too.
	if err := os.Remove(theirs); err != nil {
		t.Fatal(err)
	}
	n.awaitRemoval(t)
}

// TestBlobWithReaderStays: a blob with a reader stays, even if another reader left long ago.
func TestBlobWithReaderStays(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	d, content := r.PushBlob(1<<20, 3)
	blob, _, err := n.OpenBlob(wait.Context(t), r.Host(), peertest.Repository, d, "")
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	n.releaseAll()
	var out bytes.Buffer
	if err := blob.CopyRange(wait.Context(t), &out, 0, blob.Size()); err != nil || !bytes.Equal(out.Bytes(), content) {
		t.Error(err)
	}
}

// TestBlobOfAnotherRepository: nobody gets a blob through a repository that does not have it, though the node has the
// blob.
func TestBlobOfAnotherRepository(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	d, _ := r.PushBlob(1<<20, 4)
	if _, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 1); err != nil {
		t.Fatal(err)
	}
	if _, _, err := n.OpenBlob(wait.Context(t), r.Host(), "models/other", d, ""); err == nil || !strings.Contains(err.Error(), "404") && !strings.Contains(err.Error(), "not found") {
		t.Errorf("error %v", err)
	}
}

// TestFailedBlob: a blob that could not be fetched is fetched again when it is requested again.
func TestFailedBlob(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	d, content := r.PushBlob(1<<20, 5)
	r.SetFault(peertest.RegistryRefuses)
	if _, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 1); err == nil {
		t.Error("a blob that the registry refuses was read")
	}
	r.SetFault(nil)
	if got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 1<<20); err != nil || !bytes.Equal(got, content) {
		t.Error(err)
	}
}

// TestReadersEnd: a reader that leaves affects no other one. A reader that waits when the node shuts down gets an
// error.
func TestReadersEnd(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	d, _ := r.PushBlob(5<<20, 6)
	gate := make(chan struct{})
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) == d.String() && req.Method == http.MethodGet {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	short, cancel := context.WithCancel(wait.Context(t))
	blob, _, err := n.OpenBlob(wait.Context(t), r.Host(), peertest.Repository, d, "")
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := blob.Wait(short, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("a reader that has left: %v", err)
	}
	waits := make(chan error, 1)
	go func() { waits <- blob.CopyRange(wait.Context(t), io.Discard, 0, 10) }()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		n.Close()
	}()
	if err := wait.Receive(t, "the reader ends", waits); !errors.Is(err, transfer.ErrClosed) {
		t.Errorf("when the node shuts down: %v", err)
	}
	close(gate)
	blob.Close()
	wait.Receive(t, "Close returns", closed)
}

// TestClaimedBlob: a registry that nobody has configured can claim to have a blob that the node has from another
// registry. containerd gets the blob only when that registry has sent it.
func TestClaimedBlob(t *testing.T) {
	r := peertest.NewRegion(t)
	d, content := r.PushBlob(1<<20, 7)
	const claims = "claims.example.com"
	var sent atomic.Bool
	asked := make(chan struct{}, 100) // whether the other registry has sent the blob
	n := newNode(r, throughMirror(r, func(resp *http.Response) error {
		if resp.Request.URL.Query().Get("ns") == claims && !sent.Load() {
			resp.Header.Set(pullapi.ConfirmHeader, "0")
			if resp.Request.Header.Get(pullapi.ConfirmHeader) != "" {
				asked <- struct{}{}
			}
		}
		return nil
	}))
	if got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 1<<20); err != nil || !bytes.Equal(got, content) {
		t.Fatal(err)
	}
	opened := make(chan error, 1)
	go func() {
		blob, _, err := n.OpenBlob(wait.Context(t), claims, peertest.Repository, d, "")
		if err == nil {
			blob.Close()
		}
		opened <- err
	}()
	wait.Receive(t, "a request", asked)
	select {
	case err := <-opened:
		t.Errorf("the blob is given before its registry has sent it: %v", err)
	default:
	}
	sent.Store(true)
	if err := wait.Receive(t, "Open returns", opened); err != nil {
		t.Errorf("after its registry has sent it: %v", err)
	}
}

// TestRegistryLiesAboutSize: a registry that gives a blob a wrong size does not affect clients that pull the blob from
// another one.
func TestRegistryLiesAboutSize(t *testing.T) {
	r := peertest.NewRegion(t)
	const size, lies = 1 << 20, "lies.example.com"
	d, content := r.PushBlob(size, 13)
	n := newNode(r, throughMirror(r, func(resp *http.Response) error {
		if resp.Request.URL.Query().Get("ns") == lies {
			resp.Header.Set(pullapi.ConfirmHeader, "0")
			if resp.Request.Method == http.MethodHead {
				resp.Header.Set("Content-Length", "500")
			}
		}
		return nil
	}))
	blob, _, err := n.OpenBlob(wait.Context(t), lies, peertest.Repository, d, "")
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	if got, _, err := r.ReadBlob(wait.Context(t), n, d, 0, size); err != nil || !bytes.Equal(got, content) {
		t.Errorf("a client of another registry gets %d bytes, %v", len(got), err)
	}
}

// TestLimitIdle: if there are too many blobs without a reader, those that have had none for the longest time are
// removed.
func TestLimitIdle(t *testing.T) {
	r := peertest.NewRegion(t)
	n := newNode(r)
	var digests []digest.Digest
	for i := range maxIdle + 2 {
		d, _ := r.PushBlob(10, uint64(100+i))
		if _, _, err := r.ReadBlob(wait.Context(t), n, d, 0, 10); err != nil {
			t.Fatal(err)
		}
		digests = append(digests, d)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for i, d := range digests {
		if kept := n.blobs[blobKey{d, r.Host()}] != nil; kept != (i >= 2) {
			t.Errorf("blob %d of %d is kept: %t", i, len(digests), kept)
		}
	}
}
