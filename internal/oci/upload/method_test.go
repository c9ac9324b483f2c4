package upload

import (
	"context"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
)

// link is a registry in virtual time.
type link struct {
	*registry.Repository
	rate, limit int64 // bytes per second, and per request
	status      int   // for longer requests; 502 also loses what was sent
	chunks      []int64
	has         int64
}

func (l *link) OpenUpload(context.Context) (registry.Upload, error) {
	return registry.Upload{Location: "here"}, nil
}

func (l *link) UploadStatus(context.Context, string) (string, int64, error) {
	return "here", l.has, nil
}

func (l *link) CommitUpload(context.Context, string, digest.Digest, int64) error { return nil }

func (l *link) SendPart(_ context.Context, _ string, p registry.Part) (registry.Upload, error) {
	if l.chunks = append(l.chunks, p.Length/mib); p.Length > l.limit {
		if l.status == http.StatusBadGateway {
			l.has = 0
		}
		return registry.Upload{}, &registry.Error{Status: l.status}
	}
	n, err := io.Copy(io.Discard, p.Body)
	time.Sleep(time.Duration(n * int64(time.Second) / l.rate))
	l.has += n
	return registry.Upload{Location: "here", Size: l.has}, err
}

func TestChunksGrow(t *testing.T) {
	repo, err := registry.Open("registry.invalid/m", registry.Config{Credential: auth.StaticCredential("", auth.EmptyCredential)})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		size, rate, limit int64 // MiB
		status            int
		want              []int64
	}{
		"fast":              {250, 100, 1000, 0, []int64{8, 8, 8, 16, 30, 60, 120}},
		"ten seconds":       {80, 2, 1000, 0, []int64{8, 8, 8, 16, 20, 20}},
		"a proxy's limit":   {96, 100, 20, 413, []int64{8, 8, 8, 16, 30, 8, 8, 8, 16, 16}},
		"a proxy that cuts": {40, 100, 10, 502, []int64{8, 8, 8, 16, 8, 8, 8, 16, 8, 8, 8, 8, 8}},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &link{Repository: repo, rate: c.rate * mib, limit: c.limit * mib, status: c.status}
			_, err := New(l, slog.New(slog.DiscardHandler)).Send(t.Context(), Bytes(make([]byte, c.size*mib), "sha256:0"))
			if err != nil || !slices.Equal(l.chunks, c.want) {
				t.Errorf("%s: chunks of %v MiB, want %v: %v", name, l.chunks, c.want, err)
			}
		})
	}
}

// However a registry refuses, the search for a method ends.
func TestSearchEnds(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		blob := Blob{Size: random.Int64N(1<<random.IntN(36)) - 1}
		seen := evidence{minChunk: random.Int64N(1 << random.IntN(26))}
		for m, ok, steps := (method{limit: maxChunk}), true, 0; ok; steps++ {
			r := request{form: m.formFor(blob), length: blob.Size}
			if r.form == inChunks {
				r.length = chunkEnd(0, min(firstChunk<<random.IntN(3), m.limit), seen.minChunk, blob.Size)
			}
			if m, ok = m.afterRefusal(r, []int{400, 413}[random.IntN(2)], seen); steps > 10 {
				t.Fatalf("%d bytes, %+v: no end at %+v", blob.Size, seen, m)
			}
		}
	}
}

func TestChunksFitPartsOfS3(t *testing.T) {
	for sent := int64(0); sent < 2*maxChunk; sent += 77_777 {
		length := chunkEnd(0, min(nextChunk(firstChunk, 0, sent, 2*sent), maxChunk), 0, math.MaxInt64)
		if last := length % (10 * mib); last > 0 && last < 5*mib {
			t.Fatalf("a chunk of %d bytes ends with a part of %d", length, last)
		}
	}
	m, _ := method{limit: maxChunk}.afterRefusal(request{form: onePatch, length: -1}, 413, evidence{})
	if m.limit < firstChunk || m.formFor(Blob{Size: -1}) != inChunks {
		t.Errorf("after a whole blob was too long: %+v", m)
	}
}

// Each chunk of a large blob costs a round trip, so there are few of them on a fast link. On a slow one, they take 10 s.
func TestChunksOfALargeBlob(t *testing.T) {
	for perSecond, want := range map[int64][]int64{100 * mib: {8, 8, 1000, 8}, 2 * mib: {8, 8, 20, 20}} {
		const size = 1 << 30
		var got []int64
		for sent, length := int64(0), int64(firstChunk); sent < size && len(got) < len(want); {
			length = min(length, size-sent)
			got, sent = append(got, length/mib), sent+length
			length = nextChunk(length, time.Duration(length)*time.Second/time.Duration(perSecond), sent, size)
		}
		if !slices.Equal(got, want) {
			t.Errorf("at %d MiB/s: chunks of %v MiB, want %v", perSecond/mib, got, want)
		}
	}
}
