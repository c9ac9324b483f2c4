package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// aloneTimeout limits the first question to the mirror. The swarms also work with other mirrors, so a slow one must not
// delay them for long. Tests raise it.
var aloneTimeout = 2 * time.Second

// fetchAlone reads the blob from its mirror without swarms, as long as no other node wants it. That saves the waits for
// hashes and leases, and a third of the CPU time. If another node shows up or the mirror fails, it returns nil and
// leaves the rest to the swarms. The error is that of the whole blob's sha256.
func (f *rawFetch) fetchAlone(ctx context.Context) error {
	mirror := f.mirrorIfAlone(ctx, aloneTimeout)
	if mirror == nil {
		return nil
	}
	if err := f.readWhileAlone(ctx, mirror); err != nil {
		f.manager.log.Debug("the rest of a blob is fetched in swarms", "digest", f.key.Digest, "error", err)
		return nil
	}
	return f.blob.VerifyDigest(ctx)
}

func (f *rawFetch) readWhileAlone(ctx context.Context, mirror *registry.Repository) error {
	ctx, stop := f.whileAlone(ctx, mirror)
	defer stop()
	// The last piece has its own request. With one request for the whole blob, the node would wait for the mirror's
	// sha256 in addition to its own.
	last := int64(f.blob.NumPieces()-1) * f.blob.PieceLength()
	if err := f.tryFetchMissing(ctx, Repositories{mirror}, 0, last); err != nil {
		return err
	}
	return f.tryFetchMissing(ctx, Repositories{mirror}, last, f.size-last)
}

// leadDraft is fetchAlone for a file of a draft. It reads each segment while the mirror is still receiving it, because a
// swarm could only begin after its last byte. The mirror keeps no copy, so the node joins the segment's swarm at once,
// for later nodes. It sets joined[i] for each segment i that it has completed.
func (f *rawFetch) leadDraft(ctx context.Context, joined []*joinedSwarm) {
	mirror := f.mirrorIfAlone(ctx, segmentsTimeout) // no other mirror would be quicker
	if mirror == nil {
		return
	}
	alone, stop := f.whileAlone(ctx, mirror)
	defer stop()
	reading, alone := errgroup.WithContext(alone)
	reading.SetLimit(segmentsAtOnce)
	for i := 0; i < len(joined) && alone.Err() == nil; i++ {
		described := make(chan model.Segment, 1)
		reading.Go(func() (err error) {
			off, n := model.SegmentSpan(i, f.size)
			if err := f.tryFetchMissing(alone, Repositories{mirror}, off, n); err != nil {
				return err
			}
			segment, ok := <-described
			if !ok {
				return errors.New("the mirror has not described a segment")
			}
			joined[i], err = f.joinDescribed(ctx, i, segment)
			return err
		})
		// The next read waits for this, so that the mirror hashes each segment before it drops the bytes.
		segment, err := f.describeSegment(alone, i)
		if err != nil {
			close(described)
			break
		}
		described <- segment
	}
	if err := reading.Wait(); err != nil {
		f.manager.log.Debug("the rest of a blob is fetched in swarms", "digest", f.key.Digest, "error", err)
	}
}

// mirrorIfAlone returns the blob's mirror if only this node wants the blob, and otherwise nil.
func (f *rawFetch) mirrorIfAlone(ctx context.Context, timeout time.Duration) *registry.Repository {
	repos := f.repositories()
	if len(repos) == 0 || !repos[0].IsMirror() || f.blob.Complete() || !f.isAlone(ctx, repos[0], pullapi.AloneAsk, timeout) {
		return nil
	}
	return repos[0]
}

// whileAlone returns a context that ends when another node wants the blob. The caller calls stop.
func (f *rawFetch) whileAlone(ctx context.Context, mirror *registry.Repository) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		for alone := true; alone; {
			alone = f.isAlone(ctx, mirror, pullapi.AloneWatch, segmentsTimeout)
		}
	})
	return ctx, func() {
		cancel()
		watching.Wait()
	}
}

// isAlone asks the mirror whether only this node wants the blob. Any failure means no.
func (f *rawFetch) isAlone(ctx context.Context, mirror *registry.Repository, question string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	query := url.Values{"from": {"0"}, pullapi.AloneParameter: {question}}
	raw, err := mirror.Extension(ctx, "_shoal/segments/"+f.key.Digest.String(), query, model.MaxSegmentList)
	var answer pullapi.AloneAnswer
	return err == nil && json.Unmarshal(raw, &answer) == nil && answer.Alone
}

// verifyHeld compares the pieces that the node has with their hashes, before a swarm offers them to other nodes. They
// may have arrived without a swarm, also before a restart.
func (s *segmentStorage) verifyHeld(hashes []model.Hash) error {
	if s.blob.Verified() {
		return nil
	}
	var buf []byte
	for i, want := range hashes {
		if !s.Have(i) {
			continue
		}
		if buf == nil {
			buf = make([]byte, s.length)
		}
		off := int64(i) * s.length
		piece := buf[:min(s.length, s.n-off)]
		if _, err := s.ReadAt(piece, off); err != nil {
			return err
		}
		if model.PieceHash(piece, s.length, s.n) != want {
			return fmt.Errorf("piece %d on the disk does not have the mirror's hash", i)
		}
	}
	return nil
}
