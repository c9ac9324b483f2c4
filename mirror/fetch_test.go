package mirror

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// askedRange is the first and the last byte of a request to upstream.
type askedRange struct{ first, last int }

// rangesOfFill reads a new blob through the mirror. It returns the ranges that upstream was asked for, as they arrived.
func (r *rig) rangesOfFill(size int) []askedRange {
	r.t.Helper()
	d, blob := r.push(size)
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) || got.err != nil {
		r.t.Fatalf("%d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	var ranges []askedRange
	for _, line := range r.asked() {
		if _, of, found := strings.Cut(line, " bytes="); found {
			var asked askedRange
			if _, err := fmt.Sscanf(of, "%d-%d", &asked.first, &asked.last); err != nil {
				r.t.Fatalf("%s: %v", line, err)
			}
			ranges = append(ranges, asked)
		}
	}
	return ranges
}

// checkGapless fails unless each range begins where the one before it ended, and the last one ends with the blob.
func checkGapless(t *testing.T, ranges []askedRange, size int) {
	t.Helper()
	next := 0
	for _, asked := range ranges {
		if asked.first != next {
			t.Errorf("%d-%d: want byte %d next", asked.first, asked.last, next)
		}
		next = asked.last + 1
	}
	if next != size {
		t.Errorf("the ranges end at byte %d of %d", next, size)
	}
}

// TestFillReadsInOrder: one stream reads a blob from its start to its end, with few requests.
func TestFillReadsInOrder(t *testing.T) {
	const size = 64*mib + 1
	ranges := newRig(t, func(c *Config) { c.Parallel = 1 }).rangesOfFill(size)
	checkGapless(t, ranges, size)
	if len(ranges) > 20 {
		t.Errorf("%d requests", len(ranges))
	}
}

// TestStreamsReadEachByteOnce: the tuner adds streams as time passes, and their requests arrive in any order. Together they
// still ask for each byte once.
func TestStreamsReadEachByteOnce(t *testing.T) {
	const size = 64*mib + 1
	ranges := newRig(t).rangesOfFill(size)
	slices.SortFunc(ranges, func(a, b askedRange) int { return a.first - b.first })
	checkGapless(t, ranges, size)
}

// TestHangingRange: a connection that hangs does not delay the rest of the blob.
func TestHangingRange(t *testing.T) {
	r := newRig(t)
	d, blob := r.push(32 * mib)
	gate := make(chan struct{})
	r.setFault(func(req *http.Request) registryserver.Fault {
		if strings.HasPrefix(req.Header.Get("Range"), "bytes=0-") {
			return registryserver.Fault{Wait: gate, At: mib}
		}
		return registryserver.Fault{}
	})
	if got := r.get(blobPath(d), "Range", "bytes=31457280-"); !bytes.Equal(got.body, blob[30*mib:]) {
		t.Errorf("behind the range that hangs: %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	close(gate)
	if got := r.get(blobPath(d)); !bytes.Equal(got.body, blob) {
		t.Errorf("whole: %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	if sent := r.upstream.Sent(d); sent != int64(len(blob)) {
		t.Errorf("upstream sent %d of %d bytes", sent, len(blob))
	}
}
