package sha256lanes

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"testing"
)

func TestWriteTwins(t *testing.T) {
	data := make([]byte, 3*twinStep)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for _, ahead := range []int{0, 1, 64, 4096} {
		for _, begun := range []int{0, 1, 63, 64, 100} {
			for _, n := range []int{0, 1, 63, 64, 65, 200, twinStep, 2*twinStep + 77} {
				a, b, end := sha256.New(), sha256.New(), ahead+begun
				a.Write(data[:end])
				b.Write(data[ahead:end])
				written := WriteTwins(a, b, data[end:end+n])
				if written {
					end += n
				}
				wantA, wantB := sha256.Sum256(data[:end]), sha256.Sum256(data[ahead:end])
				right := bytes.Equal(a.Sum(nil), wantA[:]) && bytes.Equal(b.Sum(nil), wantB[:])
				if !right || written != (paired && ahead%block == 0) {
					t.Errorf("%d bytes after %d and %d: written %t, right %t", n, ahead+begun, begun, written, right)
				}
			}
		}
	}
	if WriteTwins(sha256.New(), sha256.New224(), data) {
		t.Error("a hash of another kind was written")
	}
}

func BenchmarkWriteTwins(b *testing.B) {
	data, first, second := make([]byte, 1<<20), sha256.New(), sha256.New()
	for name, write := range map[string]func(){
		"one":   func() { first.Write(data) },
		"twins": func() { WriteTwins(first, second, data) },
	} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(data)))
			for b.Loop() {
				write()
			}
		})
	}
}
