package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// resume continues a download as huggingface_hub does, which checks only the size. It returns what the client then has.
func (r *sharedRig) resume(has []byte) []byte {
	for range 3 {
		if len(has) == len(r.files[weightsName]) {
			break
		}
		span := ""
		if len(has) > 0 {
			span = fmt.Sprintf("bytes=%d-", len(has))
		}
		switch got := r.get(weightsPath, "Range", span); got.status {
		case http.StatusOK:
			has = got.body
		case http.StatusPartialContent:
			has = append(has, got.body...)
		}
	}
	return has
}

// begin requests the weights, and returns when n bytes have arrived.
func (r *sharedRig) begin(n int) (first []byte, rest io.ReadCloser) {
	r.t.Helper()
	req, _ := http.NewRequestWithContext(wait.Context(r.t), http.MethodGet, r.url+weightsPath, nil)
	answer, err := r.client.Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { answer.Body.Close() })
	first = make([]byte, n)
	if _, err := io.ReadFull(answer.Body, first); err != nil {
		r.t.Fatal(err)
	}
	return first, answer.Body
}

func (r *sharedRig) setWeights(content []byte) {
	r.files[weightsName] = content
	r.commit = r.hub.Commit(hubModel, r.files)
}

func TestSharedWrongFileNeverArrivesWhole(t *testing.T) {
	for name, tc := range map[string]struct{ quota, begun int64 }{
		"stored": {}, "stored and resumed": {0, 3 * mib}, "passing": {2 * mib, 0}, "passing and resumed": {2 * mib, 3 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSharedRig(t, modelhubtest.Habits{}, func(c *Config) { c.Quota = tc.quota })
			weights := r.files[weightsName]
			r.failWeights(faults.Fault{Flip: true, At: 1000})
			if len(r.resume(make([]byte, tc.begun))) == len(weights) {
				t.Fatal("the wrong file has arrived whole")
			}

			// The source recovers. The rest must not complete the wrong beginning.
			r.failWeights(faults.Fault{})
			r.restart()
			last := fmt.Sprintf("bytes=%d-%d", 2*mib, len(weights)-1)
			r.expect(r.get(weightsPath, "Range", last), "status 502", "did not have the checksum")
			r.passed.Add(int64(24 * time.Hour))
			r.expectFile(weightsPath, weightsName)
			r.expect(r.get(weightsPath, "Range", "bytes=5000-"), "status 502", "Delete the partial file")
			r.expect(r.get(weightsPath, "Range", last), "status 206")
		})
	}
}

// The client has left before the mirror knows that the bytes were wrong.
func TestSharedNotesDamageWithoutReader(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.failWeights(faults.Fault{Flip: true, At: 1000})
	r.get(weightsPath, "Range", "bytes=0-1999")
	wait.For(t, "the fill has failed", func() bool { return strings.Contains(r.log.String(), "wrong blob") })
	r.failWeights(faults.Fault{})
	r.restart()
	r.expect(r.get(weightsPath, "Range", "bytes=2000-"), "status 502")
}

func TestSharedWrongSmallFile(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	r.failHub(func(req *http.Request) faults.Fault {
		return faults.Fault{Flip: filepath.Base(req.URL.Path) == "config.json"}
	})
	r.expect(r.get(configPath), "status 502", "did not have the checksum")
	r.failWeights(faults.Fault{})
	r.passMinute()
	r.expectFile(configPath, "config.json")
}

func TestSharedDiskDamagesCopy(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	weights := r.files[weightsName]
	r.expectFile(weightsPath, weightsName)
	r.stop()
	names, _ := filepath.Glob(filepath.Join(r.cfg.Dir, "store", "blobs", digest.FromBytes(weights).Encoded()+"*", "data"))
	info, err := os.Stat(names[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(names[0], seeded(9, len(weights)), 0o600), os.Chtimes(names[0], time.Time{}, info.ModTime())); err != nil {
		t.Fatal(err)
	}
	r.restart()
	if has := r.resume(nil); len(has) == len(weights) && !bytes.Equal(has, weights) {
		t.Error("the client has a wrong file")
	}
	r.restart()
	r.expectFile(weightsPath, weightsName)
}

// The first client receives while the source sends, and then the disk takes no more.
func TestSharedDiskFailsWithinFile(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{})
	gate := make(chan struct{})
	r.failWeights(faults.Fault{At: 2 * mib, Wait: gate})
	has, rest := r.begin(mib)
	reopenBlobs(t, r.cfg.Dir, os.O_RDONLY)
	close(gate)
	more, err := io.ReadAll(rest)
	if err == nil {
		t.Error("the disk has not failed")
	}
	if has = r.resume(append(has, more...)); !bytes.Equal(has, r.files[weightsName]) {
		t.Errorf("the client has %d bytes, which are not the file", len(has))
	}
}

// The file even has the digest of a desired layer.
func TestSharedPushesOutNoDesiredModel(t *testing.T) {
	r := newSharedRig(t, modelhubtest.Habits{}, func(c *Config) { c.Quota = 6 * mib })
	_, layer := r.withImage("")
	r.storeLayer(layer)
	r.setWeights(layer)
	r.expectFile(weightsPath, weightsName)
	if _, isKept := r.mirror.store.VerifiedSize(store.Key{Digest: digest.FromBytes(layer)}); !isKept {
		t.Error("the desired layer is gone")
	}
}

func TestSharedLargeFiles(t *testing.T) {
	const size = 60_000_000_000
	r := newSharedRig(t, modelhubtest.Habits{Xet: true})
	head := func() answer { return r.do(wait.Context(t), http.MethodHead, weightsPath) }
	r.expect(head(), "status 200", "!X-Xet")
	r.setWeights(seeded(3, mib))
	r.hub.Stretch(hubModel, weightsName, size)
	r.passMinute()
	r.expect(head(), "status 200", "X-Xet-Hash:", fmt.Sprint("Content-Length:[", size), "/xet-read-token/"+r.commit)
	r.expect(r.get(modelAPI+"/xet-read-token/"+r.commit), "Sorry, we can't find the page")
	if got := r.get(weightsPath, "Range", "bytes=0-100000"); !bytes.Equal(got.body, r.files[weightsName][:100001]) {
		t.Errorf("its header: status %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	if sent := r.hub.Sent(weightsName); sent > 100_010 || len(r.mirror.store.Blobs()) > 0 {
		t.Errorf("the header has cost %d bytes, and %d blobs", sent, len(r.mirror.store.Blobs()))
	}

	r = newSharedRig(t, modelhubtest.Habits{XetV2: true})
	r.hub.Stretch(hubModel, weightsName, size)
	r.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	r.expect(head(), "status 302", "X-Xet-Hash:")
}
