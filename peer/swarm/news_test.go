package swarm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"testing"
	"testing/iotest"

	"github.com/bits-and-blooms/bitset"
)

// readAllNews returns the pieces that were named until the first error. It fails the test if one is named twice.
func readAllNews(t *testing.T, from io.Reader, pieces int) (*bitset.BitSet, error) {
	named := bitset.New(uint(pieces))
	for r := newNewsReader(from, pieces); ; {
		runs, err := r.next()
		if err != nil {
			return named, err
		}
		if len(runs) == 0 || len(runs) > maxNewsRuns {
			t.Fatalf("%d runs at once", len(runs))
		}
		for _, run := range runs {
			if run.First < 0 || run.Count < 1 || run.End() > pieces {
				t.Fatalf("%+v in a blob of %d pieces", run, pieces)
			}
			for i := uint(run.First); i < uint(run.End()); i++ {
				if named.Test(i) {
					t.Fatalf("piece %d is named twice", i)
				}
				named.Set(i)
			}
		}
	}
}

// However the pieces are divided into messages, and these into reads, the neighbour hears of the same pieces.
func TestNewsArrivesWhole(t *testing.T) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 1))
		pieces := 1 + random.IntN(3000)
		told := bitset.New(uint(pieces))
		var sent []byte
		for range 5 {
			message := bitset.New(uint(pieces))
			for range random.IntN(pieces + 1) {
				message.Set(random.UintN(uint(pieces)))
			}
			sent = appendNews(sent, message.Difference(told))
			told.InPlaceUnion(message)
		}
		for _, cut := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
			if got, err := readAllNews(t, cut(bytes.NewReader(sent)), pieces); !got.Equal(told) || !errors.Is(err, io.EOF) {
				t.Fatalf("seed %d: %d of %d pieces: %v", seed, got.Count(), told.Count(), err)
			}
		}
	}
}

func rawNews(numbers ...uint32) (b []byte) {
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

func TestWholeBlobIsOneRun(t *testing.T) {
	if got := appendNews(nil, bitset.New(10_000).SetAll()); !bytes.Equal(got, rawNews(0, 10_000)) {
		t.Errorf("got %x", got)
	}
}

var invalidNews = map[string][]byte{
	"an empty run":         rawNews(3, 0),
	"past the end":         rawNews(99, 2),
	"a sum that overflows": rawNews(math.MaxUint32, 2),
	"a piece twice":        rawNews(0, 10, 9, 1),
}

func TestInvalidNews(t *testing.T) {
	for name, news := range invalidNews {
		if _, err := readAllNews(t, bytes.NewReader(news), 100); !errors.Is(err, errBadNews) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzNews(f *testing.F) {
	f.Add(rawNews(0, 10, 50, 50), uint16(99))
	for _, news := range invalidNews {
		f.Add(news, uint16(99))
	}
	f.Fuzz(func(t *testing.T, news []byte, last uint16) {
		pieces, from := int(last)+1, bytes.NewReader(news)
		named, _ := readAllNews(t, from, pieces)
		if read := len(news) - from.Len(); read > (pieces+maxNewsRuns)*runSize {
			t.Errorf("%d bytes were read for %d pieces", read, pieces)
		}
		if again, err := readAllNews(t, bytes.NewReader(appendNews(nil, named)), pieces); !again.Equal(named) {
			t.Errorf("the pieces change when they are passed on: %v", err)
		}
	})
}
