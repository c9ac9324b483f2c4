package sha256lanes

import (
	"crypto/sha256"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestSums compares the digests with those of crypto/sha256, for different numbers of messages, lengths and alignments.
func TestSums(t *testing.T) {
	t.Logf("this processor tests %v", slices.Sorted(maps.Keys(instructions())))
	random := rand.NewChaCha8([32]byte{1})
	buf := make([]byte, 40*1024+64)
	_, _ = random.Read(buf)
	for n := range 40 {
		for _, size := range []int{1, 55, 63, 64, 65, 128, 192, 640, 1000, 1024} {
			check(t, buf[n:n+n*size], size)
		}
	}
	for shift := range 64 {
		check(t, buf[shift:shift+16*64], 64)
	}
}

// instructions returns the arguments of sumsWith that this processor supports, by name.
func instructions() map[string][2]bool {
	all := map[string][2]bool{"standard": {}}
	if wide {
		all["AVX-512"] = [2]bool{true, paired}
	}
	if paired {
		all["two SHA-NI"] = [2]bool{false, true}
	}
	return all
}

func check(t *testing.T, messages []byte, size int) {
	t.Helper()
	for name, use := range instructions() {
		got := make([][sha256.Size]byte, len(messages)/size)
		sumsWith(got, messages, size, use[0], use[1])
		for i := range got {
			if want := sha256.Sum256(messages[i*size : (i+1)*size]); got[i] != want {
				t.Fatalf("%s: message %d of %d, %d bytes each, has the digest %x, not %x", name, i, len(got), size, got[i], want)
			}
		}
	}
}

func FuzzSums(f *testing.F) {
	f.Add([]byte{}, uint16(64))
	f.Add(make([]byte, 5000), uint16(192))
	f.Fuzz(func(t *testing.T, b []byte, size uint16) {
		if size == 0 {
			return
		}
		check(t, b[:len(b)/int(size)*int(size)], int(size))
	})
}

func TestSumsRefuses(t *testing.T) {
	for _, c := range []struct{ sums, bytes, size int }{{1, 63, 64}, {1, 128, 64}, {0, 64, 64}, {1, 0, 0}} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%+v is accepted", c)
				}
			}()
			Sums(make([][sha256.Size]byte, c.sums), make([]byte, c.bytes), c.size)
		}()
	}
}

// BenchmarkSums computes the 16 leaves of a block.
func BenchmarkSums(b *testing.B) {
	const size = 16 << 10
	for name, use := range instructions() {
		b.Run(name, func(b *testing.B) {
			messages, got := make([]byte, lanes*size), make([][sha256.Size]byte, lanes)
			b.SetBytes(int64(len(messages)))
			for b.Loop() {
				sumsWith(got, messages, size, use[0], use[1])
			}
		})
	}
}
