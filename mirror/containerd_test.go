package mirror

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

func cacheTagsForEver(c *Config) { c.TagTTL = time.Hour }

// pulls checks what containerd gets for the tag v1.
func (r *rig) pulls(want digest.Digest, isStale bool) {
	r.t.Helper()
	got := r.get(manifestPath("v1"), pullapi.ClientHeader, pullapi.ClientToken)
	if digest.FromBytes(got.body) != want || (got.header.Get(pullapi.StaleHeader) != "") != isStale {
		r.t.Errorf("want %s, stale: %t; got %d %v %s", want, isStale, got.status, got.header, got.body)
	}
}

func failWith(status int) func(*http.Request) registryserver.Fault {
	return func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: status} }
}

// TestContainerdGetsMovedTag: each pull costs the registry one request, as without Shoal.
func TestContainerdGetsMovedTag(t *testing.T) {
	r := newRig(t, cacheTagsForEver)
	one := r.pushTag("v1", "one")
	r.pulls(one.Digest, false)
	r.pulls(one.Digest, false)
	if diff := cmp.Diff([]string{"GET " + manifestPath("v1"), "HEAD " + manifestPath("v1")}, r.asked()); diff != "" {
		t.Error(diff)
	}
	two := r.pushTag("v1", "two")
	r.pulls(two.Digest, false)

	r.setFault(failWith(http.StatusServiceUnavailable))
	for range 6 { // the pause after these failures has half a minute
		r.pulls(two.Digest, true)
	}
	r.setFault(nil)
	r.pulls(r.pushTag("v1", "three").Digest, false)

	r.setFault(failWith(http.StatusNotFound))
	if got := r.get(manifestPath("v1"), pullapi.ClientHeader, pullapi.ClientToken); got.status != http.StatusNotFound {
		t.Errorf("a deleted tag: %d %s", got.status, got.body)
	}
}

// TestContainerdJoinsNoEarlierRequest: the registry has answered a running request before the push.
func TestContainerdJoinsNoEarlierRequest(t *testing.T) {
	r := newRig(t, cacheTagsForEver)
	r.pulls(r.pushTag("v1", "zero").Digest, false)
	one := r.pushTag("v1", "one")
	answered, release := make(chan struct{}), make(chan struct{})
	var first sync.Once
	r.setFault(func(req *http.Request) (f registryserver.Fault) {
		if req.Method == http.MethodGet {
			first.Do(func() {
				f = registryserver.Fault{At: 1, Wait: release}
				close(answered)
			})
		}
		return f
	})
	sent := r.upstream.SentTotal()
	var pulls sync.WaitGroup
	pulls.Go(func() { r.pulls(one.Digest, false) })
	wait.Receive(t, "the first request", answered)
	wait.For(t, "the first byte of its answer", func() bool { return r.upstream.SentTotal() > sent })
	two := r.pushTag("v1", "two")

	const later = 20
	arrived := time.Now()
	repo := Repository{Upstream: "reg.example.com", Name: repoName}.As(upstreams.Anonymous)
	for range later {
		pulls.Go(func() {
			if got, _, err := r.mirror.manifests.ManifestSince(wait.Context(t), repo, "v1", arrived); got.Digest != two.Digest {
				t.Errorf("got %s, %v", got.Digest, err)
			}
		})
	}
	close(release)
	pulls.Wait()
	if asked := r.asked(); len(asked) >= later || !slices.Contains(asked, "HEAD "+manifestPath("v1")) {
		t.Errorf("the pulls do not share a request: %q", asked)
	}
}

// TestReceivedBytes: a node learns that a slow registry still sends the segment for which it waits.
func TestReceivedBytes(t *testing.T) {
	r := newRig(t)
	const segment, size = 4 * mib, 8 * mib
	d, _ := r.push(size)
	r.setFault(func(req *http.Request) registryserver.Fault {
		first, _, _ := strings.Cut(strings.TrimPrefix(req.Header.Get("Range"), "bytes="), "-")
		if from, _ := strconv.ParseInt(first, 10, 64); req.Method == http.MethodGet {
			return registryserver.Fault{At: max(0, segment+mib-from), Wait: make(chan struct{})}
		}
		return registryserver.Fault{}
	})
	received := func(off int64) string {
		return r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.AwaitedHeader, itoa(off)).header.Get(pullapi.ReceivedHeader)
	}
	if got := received(0); got != "0" {
		t.Errorf("before the first request: %q", got)
	}
	r.get(blobPath(d), "Range", "bytes=0-"+itoa(segment))
	wait.For(t, "all bytes are counted", func() bool { return received(size-1) == itoa(segment+mib) })
	for _, off := range []int64{-1, 0, segment - 1, size} {
		if got := received(off); got != "0" {
			t.Errorf("byte %d waits for no bytes: %q", off, got)
		}
	}
}
