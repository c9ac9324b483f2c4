package fill

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// rangeTime is how long a range should take if the blob has one stream. Shorter ranges cost upstream more requests.
	rangeTime = time.Second
	// parallelRangeTime is the same with several streams. With 4 streams, the bytes on disk can have a gap of 3
	// ranges. Nodes read in order, so they wait until the gap is filled.
	parallelRangeTime = 100 * time.Millisecond
	// aheadRange is the shortest range in bytes of a fast stream, while no reader waits and so a gap does no harm. Each
	// request costs the registry CPU time: distribution reads 4 MiB ahead for it.
	aheadRange = 32 << 20
	// probeRange is the length in bytes of the ranges of further streams, while the rate is unknown. They share
	// the link, so a reader gets little until all of them have ended.
	probeRange = 512 << 10
	// maxRange limits the length of a range in bytes, because other blobs wait for its slot.
	maxRange = 256 << 20
	// rangeGrowth limits the length of a range to 4 times the longest range so far. The first ranges say little about
	// the rate.
	rangeGrowth = 4
	// If a range has delivered no data for hangTime, the next one begins in parallel. The client abandons the stalled
	// connection much later (Config.Stall).
	hangTime = 3 * time.Second
	// leadRoundTrips and minLead say when the next range is requested: 4 round trips before the current one ends, but
	// at least 20 ms. A new request needs some round trips to reach the full rate.
	leadRoundTrips = 4
	minLead        = 20 * time.Millisecond
	// collectTime is how long bytes are collected for one write. Readers must see that a slow upstream makes progress.
	collectTime = 10 * time.Millisecond
)

// destination takes the bytes of a blobFetch: a fill that stores them, or a window.
type destination interface {
	// awaitRange returns when there is a range to fetch, or false if there will be none.
	awaitRange(ctx context.Context) (more bool, err error)
	// startRange returns the next range, of about length bytes, or nil if another stream has taken it. inOrder is true if
	// upstream cannot send ranges.
	startRange(inOrder bool, length int64) *span
	// write takes the next bytes of a range. It tells meter how long the disk takes.
	write(ctx context.Context, s *span, data []byte, meter *flowmeter.Meter) error
	endRange(s *span)
	// isAhead reports whether long ranges would delay no reader.
	isAhead() bool
}

// blobFetch reads one blob from upstream, in one or more streams. A stream is a chain of ranges: shortly before a
// range ends, the next one is requested. readahead.Tuner decides how many streams a blob has.
type blobFetch struct {
	cache     *Cache
	repo      upstreams.Repository
	to        destination
	received  *atomic.Int64
	up        origin
	meter     *flowmeter.Meter
	size      int64
	hasRanges bool // upstream can send ranges; otherwise the whole blob is one range
	group     *errgroup.Group

	mu        sync.Mutex
	running   int // ranges
	streams   int
	longest   int64         // the longest complete range so far
	rate      float64       // of one stream, in bytes per second; 0 if unknown
	roundTrip time.Duration // the shortest response time so far; longer ones include queueing
}

// fetchedRange is a running range.
type fetchedRange struct {
	*span
	followed bool // the next range of its stream was started; guarded by blobFetch.mu
}

// fetchBlob reads the missing bytes of a blob from upstream.
func (c *Cache) fetchBlob(ctx context.Context, f *fill, to destination, info upstreams.BlobInfo) error {
	up, err := c.originOf(f.repo, f.file, f.key.Digest, info.Size)
	if err != nil {
		return err
	}
	b := &blobFetch{
		cache: c, repo: f.repo, to: to, received: &f.received, up: up, hasRanges: info.Ranges, streams: 1,
		meter: &c.metersOf(f.repo, f.key).in, size: info.Size,
	}
	up.Streams.Distance.Note(up.distance())
	b.group, ctx = errgroup.WithContext(ctx)
	b.group.Go(func() error { return b.fetchNextRange(ctx) })
	return b.group.Wait()
}

// fetchNextRange fetches the next range if there is one.
func (b *blobFetch) fetchNextRange(ctx context.Context) error {
	s, length, err := b.claimRange(ctx)
	if s == nil {
		return err
	}
	defer func() { <-b.up.Slots }()
	defer b.to.endRange(s)
	b.countRunning(1)
	defer b.countRunning(-1)
	return b.fetchRange(ctx, &fetchedRange{span: s}, length)
}

// claimRange waits for a range and a slot of the upstream. It returns the range and its planned length, or nil.
func (b *blobFetch) claimRange(ctx context.Context) (*span, int64, error) {
	for {
		if more, err := b.to.awaitRange(ctx); err != nil || !more { // this needs no slot
			return nil, 0, err
		}
		select {
		case b.up.Slots <- struct{}{}:
		case <-ctx.Done():
			return nil, 0, context.Cause(ctx)
		}
		// The range is chosen only now, because readers may have asked for other bytes in the meantime.
		length := b.nextLength()
		if s := b.to.startRange(!b.hasRanges, length); s != nil {
			return s, length, nil
		}
		<-b.up.Slots
	}
}

func (b *blobFetch) countRunning(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.running
	b.running += n
	if b.hasRanges {
		b.up.Streams.CountBlobs(min(b.running, 1) - min(before, 1))
		b.up.Streams.CountRunning(n, time.Now())
	}
}

// fetchRange reads a range from upstream. planned is the length that the range was meant to have. The actual range may
// be shorter.
func (b *blobFetch) fetchRange(ctx context.Context, r *fetchedRange, planned int64) error {
	length, asked := r.end-r.start, time.Now()
	b.meter.Begin(flowmeter.Reading)
	body, err := b.up.openRange(ctx, r.start, length)
	b.meter.End(flowmeter.Reading)
	if err != nil {
		return err
	}
	defer body.Close()
	b.up.Streams.NoteAnswer(time.Since(asked))
	b.up.Streams.Distance.Note(b.up.distance())
	lead := min(b.noteAnswer(time.Since(asked)), length/2)
	hangs := time.AfterFunc(hangTime, func() { b.followHanging(ctx, r) })
	defer hangs.Stop()
	if err := b.copyRange(ctx, r, body, lead, hangs); err != nil {
		return err
	}
	if length >= planned/rangeGrowth { // a much shorter range says little about the rate
		b.noteRate(length, time.Since(asked))
	}
	b.follow(ctx, r)
	return nil
}

// copyRange writes a range to its destination. It starts the next range when `lead` bytes are left. Each read restarts the timer
// `hangs`.
func (b *blobFetch) copyRange(ctx context.Context, r *fetchedRange, body io.Reader, lead int64, hangs *time.Timer) error {
	buf := b.cache.buffers.get()
	defer b.cache.buffers.put(buf)
	read, size := io.Reader.Read, int64(len(buf))
	if lead > 0 { // the first bytes of a blob are passed on at once
		read = collect
	}
	meter := b.meter
	for at := r.start; at < r.end; {
		meter.Begin(flowmeter.Reading)
		n, err := read(body, buf[:min(r.end-at, size-at%size)])
		meter.End(flowmeter.Reading)
		meter.CountBytes(flowmeter.Reading, n)
		hangs.Reset(hangTime)
		b.cache.metrics.UpstreamBytes.Add(float64(n))
		b.cache.load.noteMoved(n, time.Now())
		if b.hasRanges {
			b.up.Streams.CountBytes(int64(n), time.Now())
			b.addStreams(ctx)
		}
		if n > 0 {
			if err := b.to.write(ctx, r.span, buf[:n], meter); err != nil {
				return err
			}
			meter.CountBytes(flowmeter.Writing, n)
			b.received.Add(int64(n))
			at += int64(n)
		}
		if err != nil && at < r.end {
			return upstreams.WrapError(b.repo, err)
		}
		if at < r.end && r.end-at <= lead {
			b.follow(ctx, r)
		}
	}
	return nil
}

// collect reads until buf is full, or collectTime has passed. Otherwise each short read would cost a
// write, and wake the readers. Buffers end where pieces end, so the last byte of a piece never waits.
func collect(body io.Reader, buf []byte) (n int, err error) {
	for begun := time.Now(); ; {
		more, err := body.Read(buf[n:])
		if n += more; err != nil || n == len(buf) || time.Since(begun) >= collectTime {
			return n, err
		}
	}
}

// addStreams starts further streams as soon as the tuner wants them.
func (b *blobFetch) addStreams(ctx context.Context) {
	wanted := b.up.Streams.PerBlob()
	b.mu.Lock()
	defer b.mu.Unlock()
	for ; b.streams < wanted; b.streams++ {
		b.group.Go(func() error { return b.fetchNextRange(ctx) })
	}
}

// follow starts the successors of a range that is about to end. Only the first call for a range has an effect.
func (b *blobFetch) follow(ctx context.Context, r *fetchedRange) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.followLocked(ctx, r)
}

// followHanging starts the next range in parallel with a stalled one. It does nothing if the range may be waiting for
// the mirror's own rate limiter. It runs in a timer's goroutine, so it checks that a range still runs: otherwise the
// errgroup may have ended already.
func (b *blobFetch) followHanging(ctx context.Context, r *fetchedRange) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.hasRanges && b.up.Limit == nil && b.running > 0 && b.running < b.cache.cfg.Parallel {
		b.followLocked(ctx, r)
	}
}

func (b *blobFetch) followLocked(ctx context.Context, r *fetchedRange) {
	if r.followed {
		return
	}
	r.followed = true
	wanted := 1
	if b.hasRanges {
		wanted = b.up.Streams.PerBlob()
	}
	start := rangesToStart(b.streams, wanted)
	b.streams += start - 1
	for range start {
		b.group.Go(func() error { return b.fetchNextRange(ctx) })
	}
}

// rangesToStart returns how many ranges to start when one ends. streams is the current number of streams of the blob,
// and wanted is the target number. If they are equal, the result is 1. With streams=1 and wanted=4, it returns 4. With
// streams=4 and wanted=2, it returns 0.
func rangesToStart(streams, wanted int) int { return max(0, wanted-(streams-1)) }

// nextLength returns the planned length of the next range in bytes.
func (b *blobFetch) nextLength() int64 {
	if !b.hasRanges {
		return b.size
	}
	ahead := b.to.isAhead()
	b.mu.Lock()
	defer b.mu.Unlock()
	streams := max(b.streams, b.up.Streams.PerBlob()) // the others would finish the blob before a long first range
	switch {
	case b.rate == 0 && streams > 1:
		return min(probeRange, b.cache.cfg.RangeSize)
	case b.rate == 0:
		return b.cache.cfg.RangeSize
	case b.up.Streams.TriesWithin(rangeTime, time.Now()):
		streams++ // after a long range, the next stream would begin far ahead of the readers
	}
	return max(rangeLength(b.rate, streams, b.roundTrip, b.longest), min(leastLength(b.rate, ahead), rangeGrowth*b.longest))
}

// leastLength returns aheadRange if a stream is ahead of the readers, and needs at most rangeTime for it.
func leastLength(rate float64, ahead bool) int64 {
	if ahead && rate*rangeTime.Seconds() >= aheadRange {
		return aheadRange
	}
	return 0
}

// rangeLength returns the planned length of a range in bytes. rate is that of one stream in bytes per second, and
// longest the length of the longest range so far.
//
// A range lasts one second with one stream, and 100 ms with several. It always lasts at least eight round trips,
// because the next range is requested four round trips early. Example: several streams of 100 MB/s get ranges of 10 MB
// if a round trip takes 10 ms, and of 40 MB if it takes 50 ms.
func rangeLength(rate float64, streams int, roundTrip time.Duration, longest int64) int64 {
	takes := rangeTime
	if streams > 1 {
		takes = parallelRangeTime
	}
	takes = max(takes, 2*leadRoundTrips*roundTrip)
	return min(int64(rate*takes.Seconds()), rangeGrowth*longest, maxRange)
}

// noteAnswer records how long upstream took to answer. It returns how many bytes before the end of a range the next
// one has to be requested, so that the link is never idle.
func (b *blobFetch) noteAnswer(took time.Duration) (lead int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.roundTrip == 0 || took < b.roundTrip {
		b.roundTrip = took
	}
	return int64(b.rate * max(minLead, leadRoundTrips*b.roundTrip).Seconds())
}

// noteRate records that a range of n bytes took d. The new estimate is the mean of this range's rate and the previous
// estimate.
func (b *blobFetch) noteRate(n int64, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.longest = max(b.longest, n)
	rate := float64(n) / max(d, time.Microsecond).Seconds()
	if b.rate > 0 {
		rate = (b.rate + rate) / 2
	}
	b.rate = rate
}
