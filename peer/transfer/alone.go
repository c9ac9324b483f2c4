package transfer

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
)

// aloneTimeout limits the first question to the mirror. The swarms also work with other mirrors, so a slow one must not
// delay them for long. Tests raise it.
var aloneTimeout = 2 * time.Second

// fetchAlone reads the blob from its mirror without swarms, as long as no other node wants it. That saves the waits for
// hashes and leases, and a third of the CPU time. If another node shows up or the mirror fails, it returns nil and
// leaves the rest to the swarms. The error is that of the whole blob's sha256.
func (f *rawFetch) fetchAlone(ctx context.Context) error {
	repos := f.repositories()
	if len(repos) == 0 || !repos[0].IsMirror() || f.blob.Complete() {
		return nil
	}
	if !f.isAlone(ctx, repos[0], pullapi.AloneAsk, aloneTimeout) {
		return nil
	}
	if err := f.readWhileAlone(ctx, repos[0]); err != nil {
		f.manager.log.Debug("the rest of a blob is fetched in swarms", "digest", f.key.Digest, "error", err)
		return nil
	}
	return f.blob.VerifyDigest(ctx)
}

func (f *rawFetch) readWhileAlone(ctx context.Context, mirror *registry.Repository) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		for alone := true; alone; {
			alone = f.isAlone(ctx, mirror, pullapi.AloneWatch, segmentsTimeout)
		}
	})
	// The last piece has its own request. With one request for the whole blob, the node would wait for the mirror's
	// sha256 in addition to its own.
	last := int64(f.blob.NumPieces()-1) * f.blob.PieceLength()
	if err := f.tryFetchMissing(ctx, Repositories{mirror}, 0, last); err != nil {
		return err
	}
	return f.tryFetchMissing(ctx, Repositories{mirror}, last, f.size-last)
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
