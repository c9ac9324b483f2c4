package mirror

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/registryserver"
)

// TestFillReadsInOrder: a fill reads a blob from its start to its end, with few requests.
func TestFillReadsInOrder(t *testing.T) {
	r := newRig(t)
	d, blob := r.push(64*mib + 1)
	if got := r.get(blobPath(d)); len(got.body) != len(blob) || got.err != nil {
		t.Fatalf("%d, %d bytes, %v", got.status, len(got.body), got.err)
	}
	var next, requests int
	for _, line := range r.asked() {
		_, of, found := strings.Cut(line, " bytes=")
		if !found {
			continue
		}
		var from, to int
		if _, err := fmt.Sscanf(of, "%d-%d", &from, &to); err != nil || from != next {
			t.Errorf("%s: want byte %d next", of, next)
		}
		next = to + 1
		requests++
	}
	if next != len(blob) || requests > 20 {
		t.Errorf("%d requests for %d of %d bytes", requests, next, len(blob))
	}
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
