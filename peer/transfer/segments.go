package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/peer/swarm"
)

const (
	// segmentsAtOnce is how many segments of a blob are fetched at once. While the peers finish one, much of the next has
	// arrived already.
	segmentsAtOnce = 3
	// minSwarmSize is the size in bytes below which a blob is fetched without a swarm. Asking for leases would take
	// longer.
	minSwarmSize = 4 << 20
	// segmentsTimeout limits a request for segments. A mirror holds it for 20 s.
	segmentsTimeout = 40 * time.Second
	// maxWrongCopies is how many wrong copies of a blob are fetched before the node gives up.
	maxWrongCopies = 3
)

// rawFetch fetches a raw blob. Its manifest has no piece hashes, so the mirror computes them while it reads the blob,
// and describes the blob in segments. Each segment has a swarm of its own. The mirror is trusted until the sha256 of
// the whole blob is verified.
type rawFetch struct {
	*transfer
	described   map[int]model.Segment // from the mirror's last answer
	wrongCopies int
	tryAlone    bool // the next attempt begins with fetchAlone
	isOfDraft   bool // each attempt begins with leadDraft
	// unusable is why an answer of the mirror did not fit the blob. The mirror of another release may cut it into other
	// segments. One of them could have the expected length by chance, and its hashes would never match.
	unusable error
}

// fetchSegments fetches the blob and serves it until ctx ends. It returns nil earlier if the blob has to be fetched
// again.
func (f *rawFetch) fetchSegments(ctx context.Context) (err error) {
	var joined []*joinedSwarm
	defer func() {
		for _, j := range joined {
			// If a swarm fails, fetchMissing reads the rest. So a swarm's error is reported only if fetchSegments fails too.
			if left := j.leave(); left != nil && err != nil && ctx.Err() == nil {
				err = errors.Join(err, left)
			}
		}
	}()
	if f.size >= minSwarmSize {
		if f.blob.Verified() { // joining its swarms hashes all of it again, and no Pod should wait for that
			f.markReady()
		}
		if f.tryAlone {
			f.tryAlone = false
			if err := f.fetchAlone(ctx); err != nil {
				return f.forgiveWrongCopy(ctx, err)
			}
		}
		if joined, err = f.joinSegments(ctx); err != nil {
			return err
		}
	}
	if err := f.fetchMissing(ctx, 0, f.size); err != nil {
		return err
	}
	complete := make(chan struct{})
	close(complete)
	return f.forgiveWrongCopy(ctx, f.keepComplete(ctx, complete, nil))
}

// joinSegments returns when all segments are complete. The caller leaves their swarms, also after an error.
func (f *rawFetch) joinSegments(ctx context.Context) ([]*joinedSwarm, error) {
	led := make([]*joinedSwarm, model.NumSegments(f.size))
	if f.isOfDraft {
		f.leadDraft(ctx, led)
	}
	joined, err := joinInOrder(ctx, len(led), func(i int) (*joinedSwarm, error) {
		if led[i] != nil {
			return nil, nil
		}
		return f.joinSegment(ctx, i)
	})
	return append(joined, slices.DeleteFunc(led, func(j *joinedSwarm) bool { return j == nil })...), err
}

// forgiveWrongCopy returns nil if err says that the blob is wrong, and it may be fetched again. Otherwise it returns err.
func (f *rawFetch) forgiveWrongCopy(ctx context.Context, err error) error {
	if corrupt, ok := errors.AsType[*store.CorruptError](err); ok {
		f.reportWrongCopy(ctx, corrupt)
		if f.wrongCopies < maxWrongCopies {
			return nil
		}
	}
	return err
}

// reportWrongCopy counts a wrong copy of the blob, and tells the mirrors to check their own copies.
func (f *rawFetch) reportWrongCopy(ctx context.Context, corrupt *store.CorruptError) {
	f.wrongCopies++
	f.damages.Add(1)
	for _, repo := range f.repositories() {
		if err := repo.ReportWrongBytes(ctx, f.key.Digest); err != nil {
			f.manager.log.Warn("a mirror does not check its copy of a wrong blob", "digest", f.key.Digest, "error", err)
		}
	}
	f.described = nil // the mirror may have described the wrong bytes
	f.setObstacle(corrupt)
	f.manager.log.Error("a blob has the wrong sha256, and is fetched again", "digest", f.key.Digest, "error", corrupt)
}

// joinInOrder calls join for the segments 0 to n-1, and returns when all of them are complete. At most segmentsAtOnce
// segments are incomplete at any time. A segment whose session has ended, or for which join returns nil, counts as
// complete.
func joinInOrder(ctx context.Context, n int, join func(i int) (*joinedSwarm, error)) (joined []*joinedSwarm, err error) {
	free := semaphore.NewWeighted(segmentsAtOnce)
	for i := range n {
		if err := free.Acquire(ctx, 1); err != nil {
			return joined, err
		}
		j, err := join(i)
		if err != nil {
			return joined, err
		}
		if j == nil {
			free.Release(1)
			continue
		}
		joined = append(joined, j)
		j.whenComplete(func() { free.Release(1) })
	}
	return joined, free.Acquire(ctx, segmentsAtOnce)
}

// joinSegment joins the swarm of segment i. If the mirror does not describe the segment, joinSegment fetches it without
// a swarm, and returns nil.
func (f *rawFetch) joinSegment(ctx context.Context, i int) (*joinedSwarm, error) {
	segment, err := f.describeSegment(ctx, i)
	if err == nil {
		var joined *joinedSwarm
		if joined, err = f.joinDescribed(ctx, i, segment); err == nil {
			return joined, nil
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	f.manager.log.Warn("a segment is fetched without a swarm", "digest", f.key.Digest, "segment", i, "error", err)
	off, n := model.SegmentSpan(i, f.size)
	return nil, f.fetchMissing(ctx, off, n)
}

// joinDescribed joins the swarm of segment i, unless the node has pieces with other hashes. It also fails if the node is
// in this swarm already, for an image that gives the blob another size.
func (f *rawFetch) joinDescribed(ctx context.Context, i int, segment model.Segment) (*joinedSwarm, error) {
	off, n := model.SegmentSpan(i, f.size)
	storage, pieces := newSegmentStorage(f.blob, off, n), segment.Hashes.Pieces(model.PieceLength(n), n)
	if err := storage.verifyHeld(pieces); err != nil {
		return nil, err
	}
	return f.joinSwarm(ctx, swarm.Torrent{Digest: f.key.Digest, Size: n, Root: segment.Root, Pieces: pieces}, storage, off)
}

// describeSegment returns the piece hashes of segment i. If the sha256 of the blob is verified, the node computes them
// itself. Otherwise it asks the mirror.
func (f *rawFetch) describeSegment(ctx context.Context, i int) (model.Segment, error) {
	if f.blob.Verified() {
		return f.hashSegment(ctx, i)
	}
	if segment, ok := f.described[i]; ok {
		return segment, nil
	}
	for f.unusable == nil {
		mirrors := slices.DeleteFunc(f.repositories(), func(r *registry.Repository) bool { return !r.IsMirror() })
		if len(mirrors) == 0 {
			return model.Segment{}, errors.New("there is no mirror")
		}
		answer, err := AskUntilAnswered(ctx, mirrors, func(mirror *registry.Repository) ([]byte, error) {
			return requestSegments(ctx, mirror, f.key.Digest, i)
		})
		if err != nil {
			return model.Segment{}, err
		}
		var list model.SegmentList
		if list, f.unusable = model.ParseSegmentList(answer, f.size); f.unusable != nil {
			break
		}
		if len(list.Segments) == 0 {
			continue // the mirror waits for the upstream registry, and has held the request for a while
		}
		f.described = map[int]model.Segment{}
		for k, segment := range list.Segments {
			f.described[list.From+k] = segment
		}
		if segment, ok := f.described[i]; ok {
			return segment, nil
		}
		return model.Segment{}, fmt.Errorf("the mirror was asked for segment %d, and has described segment %d", i, list.From)
	}
	return model.Segment{}, fmt.Errorf("the mirror may be of another release: %w", f.unusable)
}

func (f *rawFetch) hashSegment(ctx context.Context, i int) (model.Segment, error) {
	off, n := model.SegmentSpan(i, f.size)
	var hasher model.PieceHasher
	if _, err := io.Copy(&hasher, stream.WithContext(ctx, io.NewSectionReader(f.blob, off, n))); err != nil {
		return model.Segment{}, err
	}
	hashes, root := hasher.Sum()
	return model.Segment{Root: root, Hashes: hashes}, nil
}

// requestSegments asks a mirror for the segments of a blob, beginning with segment number `from`.
func requestSegments(ctx context.Context, mirror *registry.Repository, d digest.Digest, from int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, segmentsTimeout)
	defer cancel()
	return mirror.Extension(ctx, "_shoal/segments/"+d.String(), url.Values{"from": {strconv.Itoa(from)}}, model.MaxSegmentList)
}
