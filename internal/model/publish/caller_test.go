package publish

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// refusingOnce returns a repository whose blobs all have this content. It refuses request number n.
func refusingOnce(t *testing.T, content []byte, n int64) *registry.Repository {
	var requests atomic.Int64
	network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == n {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}))
	repo, err := registry.Open("registry.invalid/m", registry.Config{
		PlainHTTP: true, Dial: network.Dial, Credential: auth.StaticCredential("", auth.EmptyCredential),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(repo.Close)
	return repo
}

// The first request asks whether the registry sends ranges. The second one is for a range.
func TestCopyReadsForItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := make([]byte, 2*oneFarRequestBytes)
		from := refusingOnce(t, content, 2)
		opener := newCopyOpener(from)
		opener.tuner.Distance.Note(time.Second)
		desc := ocispec.Descriptor{Digest: digest.FromBytes(content), Size: int64(len(content))}
		var arrived, refusals atomic.Int64
		caller := readahead.Caller{
			Arrived: func(n int) { arrived.Add(int64(n)) }, Throttled: func() { refusals.Add(1) },
		}
		blob := blobStream{from: from, blobs: opener, desc: desc, state: new(blobState)}
		stream, err := blob.markAt(0, nil).Open(t.Context(), caller)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		if _, err := stream.Fill(t.Context(), content); err != nil {
			t.Fatal(err)
		}
		if arrived.Load() != desc.Size || refusals.Load() != 1 || !opener.tuner.IsThrottled() {
			t.Errorf("the caller was told of %d bytes and %d refusals; the tuner is throttled: %t",
				arrived.Load(), refusals.Load(), opener.tuner.IsThrottled())
		}
	})
}

// Four parts would be sent at once. The registry refuses a request of the first one.
func TestRefusalOfTheTargetReducesTheUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := refusingOnce(t, []byte("x"), 1)
		dest := newDestination(to, slog.New(slog.DiscardHandler), nil)
		dest.setUploads(nil, 0, false)
		var running atomic.Int64
		job := func(ctx context.Context) error {
			if n := running.Add(1); n > 1 {
				t.Errorf("%d parts are sent at once", n)
			}
			defer running.Add(-1)
			body, err := to.OpenRange(ctx, ocispec.Descriptor{Digest: digest.FromString("x"), Size: 1}, 0, 1)
			if err != nil {
				return err
			}
			time.Sleep(time.Second) // virtual time
			_, _ = io.Copy(io.Discard, body)
			return body.Close()
		}
		err := dest.sendEach(t.Context(), func(yield func(sendJob, int) bool) {
			for left := 4; left > 0 && yield(job, left); left-- {
				synctest.Wait()
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}
