package publish

import (
	"context"
	"io"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

const (
	// aheadBytes is the length of the ranges in which a large blob is read.
	aheadBytes = 4 << 20
	// oneRequestBytes is the most that is read with one request. It takes about a second on a limited connection.
	oneRequestBytes = 64 << 20
	// onePullRequestBytes replaces it in a Pull, unless the registry refuses requests.
	onePullRequestBytes = 2 * aheadBytes
	// oneFarRequestBytes replaces it on a long link, where loss may make a connection far slower.
	oneFarRequestBytes = 1 << 20
	// pullRanges and copyRanges limit the ranges that a Pull and a Copy hold in memory. A Copy needs fewer, because a
	// registry takes a blob over one connection.
	pullRanges, copyRanges = 32, 16
	// With leastRanges for a blob, the next one is on its way while the first is being used.
	leastRanges = 2
)

// blobOpener reads large blobs of one repository over several connections, if that is faster.
type blobOpener struct {
	from    ImageReader
	tuner   *readahead.Tuner
	forPull bool
}

func blobLimits(ranges int) readahead.Limits {
	return readahead.Limits{Least: leastRanges, Most: ranges, Total: ranges, Far: readahead.FarStreams}
}

func newCopyOpener(from ImageReader) blobOpener {
	return blobOpener{from: from, tuner: readahead.NewTuner(blobLimits(copyRanges))}
}

// oneRequest returns how many bytes are read without ranges.
func (o blobOpener) oneRequest() int64 {
	if repo, ok := o.from.(*registry.Repository); ok {
		o.tuner.Distance.Note(repo.Distance())
	}
	if o.tuner.Distance.IsFar() {
		return oneFarRequestBytes
	}
	if o.forPull && !o.tuner.IsThrottled() {
		return onePullRequestBytes
	}
	return oneRequestBytes
}

// openFrom returns the bytes of a blob from off to its end.
func (o blobOpener) openFrom(
	ctx context.Context, desc ocispec.Descriptor, off int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	// A registry that ignores ranges would send the blob from its start for each of them.
	ranged, ok := o.from.(*registry.Repository)
	options := registry.ReadOptions{Addresses: new(registry.SignedAddresses), Throttled: caller.Throttled}
	if desc.Size-off <= o.oneRequest() || !ok || !ranged.SendsRanges(ctx, desc, options) {
		return o.from.OpenRangeWith(ctx, desc, off, desc.Size-off, options)
	}
	options.Throttled = caller.OnThrottle(o.tuner.ThrottleNow).Throttled
	fetch := func(ctx context.Context, offset int64, buf []byte, arrived func(n int)) error {
		body, err := o.from.OpenRangeWith(ctx, desc, offset, int64(len(buf)), options)
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = readahead.ReadFull(body, buf, arrived)
		return err
	}
	file := readahead.File{
		Size: desc.Size, RangeBytes: aheadBytes, Stretch: o.forPull, Fetch: fetch, Caller: caller,
	}
	return readahead.Open(ctx, o.tuner, file, off), nil
}
