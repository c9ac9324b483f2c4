package mirror

import (
	"io"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// BenchmarkFill reads a blob that the mirror does not have. That includes the verification. The upstream registry
// runs in the same process.
func BenchmarkFill(b *testing.B) {
	benchmark(b, true)
}

// BenchmarkHit reads a blob that the mirror has on disk.
func BenchmarkHit(b *testing.B) {
	benchmark(b, false)
}

func benchmark(b *testing.B, cold bool) {
	r := newRig(b)
	const size = 256 * mib
	d, _ := r.push(size)
	repo := Repository{Upstream: "reg.example.com", Name: repoName}
	b.SetBytes(size)
	read := func() {
		blob, err := r.mirror.Blob(b.Context(), repo, d)
		if err != nil {
			b.Fatal(err)
		}
		if err := blob.CopyRange(b.Context(), io.Discard, 0, size); err != nil {
			b.Fatal(err)
		}
		blob.Close()
	}
	if !cold {
		read()
	}
	for b.Loop() {
		if cold {
			b.StopTimer()
			drop(b, r.mirror, d)
			b.StartTimer()
		}
		read()
	}
}

func drop(b *testing.B, m *Mirror, d digest.Digest) {
	b.Helper()
	wait.For(b, "the blob is idle", func() bool { m.blobs.CloseIdle(); return m.fillOf(d) == nil })
	for _, info := range m.store.Blobs() {
		if err := m.store.RemoveBlob(info.Key); err != nil {
			b.Fatal(err)
		}
	}
}
