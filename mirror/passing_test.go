package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	smallQuota = 10 * mib
	testPiece  = 512 << 10
	// noRoom as Config.KeepFree leaves the mirror nothing of its disk.
	noRoom = 1 << 60
)

// newNamedRig is newRig with a registry that only replicas name, so that it has to send each blob in full.
func newNamedRig(t *testing.T, change func(*Config)) *rig {
	t.Helper()
	tracker := make(fakeTracker)
	r := newRig(t, change, func(c *Config) {
		c.Tracker, c.Reach, c.Upstreams = tracker, map[string]Upstream{"reg.example.com": c.Upstreams[0]}, nil
	})
	tracker.reply(t, wire.DesiredReply{Registries: map[string][]string{"": {"reg.example.com"}}})
	r.query = "?ns=reg.example.com"
	return r
}

// readPiece reads a piece of a blob, and compares it. It also checks the limits of the disk.
func (r *rig) readPiece(d digest.Digest, blob []byte, off int) {
	end := min(off+testPiece, len(blob))
	if got := r.get(blobPath(d), "Range", fmt.Sprintf("bytes=%d-%d", off, end-1)); !bytes.Equal(got.body, blob[off:end]) {
		r.t.Errorf("piece at %d: status %d, %d bytes, %.200q, %v", off, got.status, len(got.body), got.body, got.err)
	}
	if room, err := r.mirror.store.Headroom(); r.mirror.cfg.KeepFree == 0 && (err != nil || room < 0) {
		r.t.Errorf("%d bytes over the quota, %v", -room, err)
	}
}

// readAsNodes reads the bytes of a blob from off to end like three nodes with two leases each: in order, each piece once.
func (r *rig) readAsNodes(d digest.Digest, blob []byte, off, end int) {
	var leased atomic.Int64
	var group sync.WaitGroup
	for range 6 {
		group.Go(func() {
			for {
				at := off + int(leased.Add(1)-1)*testPiece
				if at >= end {
					return
				}
				r.readPiece(d, blob, at)
			}
		})
	}
	group.Wait()
}

// sentAtMost checks how many bytes of a blob upstream has sent.
func (r *rig) sentAtMost(d digest.Digest, limit int) {
	r.t.Helper()
	if sent := r.upstream.Sent(d); sent > int64(limit) {
		r.t.Errorf("upstream sent %d bytes of %s, want at most %d", sent, d, limit)
	}
}

// confirmed asks the mirror to confirm a blob, as a node does before it makes a model available.
func (r *rig) confirmed(d digest.Digest) bool {
	got := r.do(wait.Context(r.t), http.MethodHead, blobPath(d), pullapi.ConfirmHeader, pullapi.Confirmed)
	return got.header.Get(pullapi.ConfirmHeader) == pullapi.Confirmed
}

// TestLargeBlobsPass: three blobs at once, together five times the quota, cost the registry one copy. That includes the
// proof that it has them.
func TestLargeBlobsPass(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"small disk": func(c *Config) { c.Quota = smallQuota },
		"full disk":  func(c *Config) { c.KeepFree = noRoom },
	} {
		t.Run(name, func(t *testing.T) {
			r := newNamedRig(t, change)
			var group sync.WaitGroup
			for range 3 {
				d, blob := r.push(17*mib + 123)
				group.Go(func() {
					r.readAsNodes(d, blob, 0, len(blob))
					if !r.confirmed(d) {
						t.Error("the blob is not confirmed")
					}
					r.sentAtMost(d, len(blob))
				})
			}
			group.Wait()
			wait.For(t, "the metric has all bytes", func() bool { return counted(t, r.mirror.metrics.PassedBytes) == 3*(17*mib+123) })
		})
	}
}

// TestShardsEvictEachOther: the shards of a desired model replace those that were delivered, also those of another
// desired model. A shard that nodes are still reading stays.
func TestShardsEvictEachOther(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota, c.Tracker = smallQuota, make(fakeTracker) })
	desired := func() (digest.Digest, []byte) {
		d, blob := r.push(4 * mib)
		if err := r.mirror.store.Pin(d, "cluster/"+d.String()); err != nil {
			t.Fatal(err)
		}
		return d, blob
	}
	paused, pausedBlob := desired()
	r.readPiece(paused, pausedBlob, 0)
	var first digest.Digest
	var firstBlob []byte
	for i := range 4 {
		d, blob := desired()
		r.readAsNodes(d, blob, 0, len(blob))
		if r.sentAtMost(d, len(blob)); !r.kept(d) {
			t.Errorf("shard %d was not stored", i)
		}
		if i == 0 {
			first, firstBlob = d, blob
		}
		wait.For(t, "the shard is idle", func() bool { return r.fill(d).Users == 0 })
	}
	r.readAsNodes(paused, pausedBlob, testPiece, len(pausedBlob))
	r.sentAtMost(paused, len(pausedBlob))
	if got := counted(t, r.mirror.metrics.EvictedBytes); got != 3*4*mib {
		t.Errorf("%.0f bytes were evicted", got)
	}
	r.readPiece(first, firstBlob, 0) // a node that is finishing asks again
	r.sentAtMost(first, len(firstBlob)+testPiece)
}

// TestLaterNode: a node gets a blob that has passed in part or in full, from any offset.
func TestLaterNode(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota = smallQuota })
	d, blob := r.push(20 * mib)
	r.readAsNodes(d, blob, 0, 12*mib)
	r.readAsNodes(d, blob, 0, len(blob))
	wait.For(t, "the window is closed", func() bool { return r.fill(d) == nil })
	before := int(r.upstream.Sent(d))
	r.readAsNodes(d, blob, 14*mib, len(blob)) // as after a restart of the mirror
	r.sentAtMost(d, before+6*mib)
}

// TestProofWithoutReaders: a node that has the blob from elsewhere gets its confirmation.
func TestProofWithoutReaders(t *testing.T) {
	r := newNamedRig(t, func(c *Config) { c.Quota = smallQuota })
	d, blob := r.push(12 * mib)
	r.setFault(func(req *http.Request) registryserver.Fault {
		if strings.HasSuffix(req.Header.Get("Range"), fmt.Sprintf("-%d", len(blob)-1)) {
			return registryserver.Fault{Status: http.StatusInternalServerError}
		}
		return registryserver.Fault{}
	})
	if r.confirmed(d) {
		t.Fatal("confirmed without its last bytes")
	}
	r.setFault(nil)
	r.forgetAnswers()
	if !r.confirmed(d) {
		t.Error("not confirmed")
	}
	r.sentAtMost(d, len(blob)+smallQuota/2) // the second window continues the sha256
}

// TestWholePassingBlob: clients that read the whole blob share a copy, and get its last byte only if it is intact.
func TestWholePassingBlob(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota = smallQuota })
	d, blob := r.push(15*mib + 1)
	gate := make(chan struct{})
	r.setFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodGet {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	var group sync.WaitGroup
	for range 3 {
		b, err := r.mirror.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d)
		if err != nil {
			t.Fatal(err)
		}
		group.Go(func() {
			defer b.Close()
			var got bytes.Buffer
			if err := b.CopyRange(wait.Context(t), &got, 0, b.Size()); err != nil || !bytes.Equal(got.Bytes(), blob) {
				t.Errorf("%d bytes, %v", got.Len(), err)
			}
		})
	}
	wait.For(t, "three readers wait", func() bool { return r.fill(d).Waiting == 3 })
	close(gate)
	group.Wait()
	r.sentAtMost(d, len(blob))

	wrong, wrongBlob := r.push(12 * mib)
	r.setFault(func(req *http.Request) registryserver.Fault {
		return registryserver.Fault{Flip: strings.HasPrefix(req.Header.Get("Range"), "bytes=0-"), At: 100}
	})
	if got := r.get(blobPath(wrong)); got.err == nil || len(got.body) >= len(wrongBlob) {
		t.Errorf("a wrong blob looks complete: %d bytes, %v", len(got.body), got.err)
	}
}

// TestSmallPassingBlobs: blobs that are smaller than a window pass through a full disk, also an empty one.
func TestSmallPassingBlobs(t *testing.T) {
	r := newNamedRig(t, func(c *Config) { c.KeepFree = noRoom })
	for _, size := range []int{0, 1, 7, mib + 1} {
		d, blob := r.push(size)
		if got := r.get(blobPath(d)); got.status != http.StatusOK || got.err != nil || !bytes.Equal(got.body, blob) || !r.confirmed(d) {
			t.Errorf("%d bytes: status %d, %d bytes, %v", size, got.status, len(got.body), got.err)
		}
		r.sentAtMost(d, size)
	}
}

// TestWrongPassingBlob: wrong bytes confirm nothing, and a node that reports them gets other ones.
func TestWrongPassingBlob(t *testing.T) {
	r := newNamedRig(t, func(c *Config) { c.Quota = smallQuota })
	d, blob := r.push(12 * mib)
	r.setFault(func(req *http.Request) registryserver.Fault {
		return registryserver.Fault{Flip: strings.HasPrefix(req.Header.Get("Range"), "bytes=0-"), At: 100}
	})
	if got := r.get(blobPath(d), "Range", "bytes=0-999"); len(got.body) != 1000 || bytes.Equal(got.body, blob[:1000]) {
		t.Fatalf("the fault has no effect: %d %v", got.status, got.err)
	}
	r.setFault(nil)
	r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.WrongBytesHeader, "1")
	r.readAsNodes(d, blob, 0, 8*mib)
	b, err := r.mirror.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	_ = b.CopyRange(wait.Context(t), io.Discard, 8*mib, 4*mib) // the fill may fail before the last bytes are sent
	if err := b.Wait(wait.Context(t), b.Size()); !errors.Is(err, ErrWrongBytes) || r.confirmed(d) {
		t.Errorf("the end of a wrong blob: %v", err)
	}
}

// TestPassingSegments: nodes get the hashes of an ordinary image's blob and then its bytes, from one copy.
func TestPassingSegments(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota = 14 * mib }) // the window has to hold a segment of 4 MiB
	d, blob := r.push(18 * mib)
	for i := range model.NumSegments(int64(len(blob))) {
		list, err := r.mirror.Segments(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d, i)
		if err != nil {
			t.Fatal(err)
		}
		off, n := model.SegmentSpan(i, int64(len(blob)))
		var hasher model.PieceHasher
		hasher.Write(blob[off : off+n])
		if _, root := hasher.Sum(); list.Segments[0].Root != root {
			t.Errorf("segment %d has a wrong root", i)
		}
		r.readAsNodes(d, blob, int(off), int(off+n))
	}
	r.sentAtMost(d, len(blob))
}

// TestPassingWithoutRanges: a registry that cannot send ranges gets one request, which waits for the nodes.
func TestPassingWithoutRanges(t *testing.T) {
	r := newRig(t)
	d, blob := r.push(15 * mib)
	var requests atomic.Int32
	plain := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Content-Length", itoa(int64(len(blob))))
		if req.Method == http.MethodGet {
			requests.Add(1)
			_, _ = w.Write(blob)
		}
	}))
	t.Cleanup(plain.Close)
	up := r.upstreamConfig()
	up.Registry = strings.TrimPrefix(plain.URL, "http://")
	r.start(Config{Dir: t.TempDir(), Upstreams: []Upstream{up}, Retry: testRetry(), Quota: smallQuota})
	r.readAsNodes(d, blob, 0, len(blob))
	if n := requests.Load(); n != 1 {
		t.Errorf("%d requests", n)
	}
}

// TestFullMirror: a mirror without room says so to the tracker, and to the nodes that it has to refuse.
func TestFullMirror(t *testing.T) {
	tracker := reportedProblems{make(fakeTracker), make(chan []wire.Problem, 16)}
	r := newRig(t, func(c *Config) { c.KeepFree, c.Name, c.Tracker = noRoom, "east", tracker })
	tracker.say(t)
	advice := []string{"mirror east", "mirror.storage.size", "peer.keepFree"}
	tracker.await(t, advice, wire.ProblemMirrorFull)

	// The windows of eight blobs take all memory.
	r.setFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodHead {
			return registryserver.Fault{Status: http.StatusOK, Header: http.Header{"Content-Length": {itoa(16 * mib)}}}
		}
		return registryserver.Fault{}
	})
	for i := range int64(8) {
		b, err := r.mirror.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, digest.FromString(itoa(i)))
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
	}
	d := digest.FromString("one too many")
	if got := r.get(blobPath(d)); got.status != http.StatusServiceUnavailable || !containsAll(string(got.body), advice) {
		t.Errorf("without disk and memory: %d %s", got.status, got.body)
	}
	r.mirror.watchDisk(wait.Context(t), time.Now())
	tracker.await(t, advice, wire.ProblemMirrorFull, wire.ProblemMirrorRefuses)
}

// TestRoomReturns: the problem of a full mirror ends when its disk has room again.
func TestRoomReturns(t *testing.T) {
	tracker := reportedProblems{make(fakeTracker), make(chan []wire.Problem, 16)}
	r := newRig(t, func(c *Config) { c.Quota, c.Tracker = smallQuota, tracker })
	tracker.say(t)
	filler, err := r.mirror.store.CreateScratch(wait.Context(t), 8*mib)
	if err != nil {
		t.Fatal(err)
	}
	r.mirror.watchDisk(wait.Context(t), time.Now())
	tracker.await(t, []string{"--quota", "mirror.storage.size"}, wire.ProblemMirrorFull)
	if err := filler.Close(); err != nil {
		t.Fatal(err)
	}
	r.mirror.watchDisk(wait.Context(t), time.Now())
	tracker.await(t, nil)
}

// reportedProblems is a tracker that passes on the problems in the mirror's reports.
type reportedProblems struct {
	fakeTracker
	problems chan []wire.Problem
}

// Report implements Tracker.
func (p reportedProblems) Report(ctx context.Context, report wire.Progress) error {
	select {
	case p.problems <- report.Problems:
	case <-ctx.Done():
	}
	return nil
}

// await returns after a report with exactly these reasons. Their messages have to contain the advice.
func (p reportedProblems) await(t *testing.T, advice []string, reasons ...string) {
	t.Helper()
	var problems []wire.Problem
	wait.For(t, fmt.Sprintf("a report with the problems %q", reasons), func() bool {
		problems = wait.Receive(t, "a report", p.problems)
		return slices.EqualFunc(problems, reasons, func(p wire.Problem, reason string) bool { return p.Reason == reason })
	})
	for _, problem := range problems {
		if !containsAll(problem.Message, advice) {
			t.Errorf("%s: %s", problem.Reason, problem.Message)
		}
	}
}

func containsAll(text string, words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
}

// counted returns the value of a counter.
func counted(t *testing.T, c prometheus.Counter) float64 {
	t.Helper()
	all := prometheus.NewRegistry()
	all.MustRegister(c)
	families, err := all.Gather()
	if err != nil {
		t.Fatal(err)
	}
	return families[0].GetMetric()[0].GetCounter().GetValue()
}
