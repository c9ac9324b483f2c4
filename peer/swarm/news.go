package swarm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/bits-and-blooms/bitset"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file is the format of news. Each end of a news connection (newsconn.go) sends the runs of pieces that it has: the
// number of the first piece, and how many follow from there. Both are 32 bits, big-endian. No piece may be named twice, so
// a connection carries at most runSize bytes for each piece, however long it lasts.

const (
	runSize = 8 // bytes
	// maxNewsRuns is how many runs are read at once.
	maxNewsRuns = 256
)

// errBadNews means that a neighbour does not keep to the format.
var errBadNews = errors.New("invalid news")

// appendNews appends the runs of a set of pieces.
func appendNews(b []byte, pieces *bitset.BitSet) []byte {
	var runs []ranges.Run
	for i := range each(pieces) {
		runs = ranges.Append(runs, i, int(pieces.Len()))
	}
	for _, run := range runs {
		b = binary.BigEndian.AppendUint32(b, uint32(run.First))
		b = binary.BigEndian.AppendUint32(b, uint32(run.Count))
	}
	return b
}

// newsReader reads the news of one neighbour.
type newsReader struct {
	from  io.Reader
	named *bitset.BitSet // has a bit for each piece of the blob
	buf   [maxNewsRuns * runSize]byte
	used  int // bytes of buf; less than runSize between two calls of next
}

func newNewsReader(from io.Reader, pieces int) *newsReader {
	return &newsReader{from: from, named: bitset.New(uint(pieces))}
}

// next waits for a run, and returns it with those that have arrived behind it.
func (r *newsReader) next() ([]ranges.Run, error) {
	n, err := io.ReadAtLeast(r.from, r.buf[r.used:], runSize-r.used)
	if err != nil {
		return nil, err
	}
	var runs []ranges.Run
	rest := r.buf[:r.used+n]
	for ; len(rest) >= runSize; rest = rest[runSize:] {
		run, err := r.parse(rest)
		if err != nil {
			return nil, err
		}
		runs = append(runs, run)
	}
	r.used = copy(r.buf[:], rest)
	return runs, nil
}

func (r *newsReader) parse(b []byte) (ranges.Run, error) {
	first, count := uint64(binary.BigEndian.Uint32(b)), uint64(binary.BigEndian.Uint32(b[4:]))
	if count == 0 || first+count > uint64(r.named.Len()) {
		return ranges.Run{}, fmt.Errorf("%w: %d pieces from number %d on, in a blob of %d", errBadNews, count, first, r.named.Len())
	}
	for i := uint(first); i < uint(first+count); i++ {
		if r.named.Test(i) {
			return ranges.Run{}, fmt.Errorf("%w: piece %d is named twice", errBadNews, i)
		}
		r.named.Set(i)
	}
	return ranges.Run{First: int(first), Count: int(count)}, nil
}
