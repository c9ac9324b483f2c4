package transfer

import (
	"context"
	"errors"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// readRetry pauses for about a second after the first failed read, and for about a minute after many.
var readRetry = retry.Policy{Tries: retry.Forever, Base: 4 * time.Second / 3, Max: 80 * time.Second}

// errStore means that the store does not accept bytes. Another registry would not help.
var errStore = errors.New("the store does not take the blob")

// fetchMissing makes sure that the store has the n bytes at off. It reads the missing pieces from the registries,
// without a swarm. It tries until it has them, or until the store fails.
func (t *transfer) fetchMissing(ctx context.Context, off, n int64) error {
	for attempt := range readRetry.Attempts(ctx) {
		err := t.tryFetchMissing(ctx, t.repositories(), off, n)
		if err == nil {
			t.setObstacle(nil)
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, errStore) {
			return err
		}
		t.setObstacle(err)
		mirrorclient.RetrySoonIfAway(attempt, err)
	}
	return ctx.Err()
}

func (t *transfer) tryFetchMissing(ctx context.Context, repos Repositories, off, n int64) error {
	length := t.blob.PieceLength()
	var missing []ranges.Run
	for i := int(off / length); i < int((off+n+length-1)/length); i++ {
		if !t.blob.Have(i) {
			missing = ranges.Append(missing, i, t.blob.NumPieces())
		}
	}
	reader := ranges.Reader{
		Size: t.size, PieceLength: length, To: uncheckedPieces{t.blob}, Wait: t.manager.cfg.Wait,
		Received: func(n int) {
			t.mu.Lock()
			t.past.FromRegistry += int64(n)
			t.mu.Unlock()
		},
	}
	desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: t.key.Digest, Size: t.size}
	for _, run := range missing {
		if err := askInOrder(ctx, repos, &t.failover, func(repo *registry.Repository) (err error) {
			run, err = reader.Read(ctx, blobReader{repo: repo, desc: desc}, run)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// uncheckedPieces implements ranges.Pieces for a raw blob. Only the sha256 of the whole blob verifies them.
type uncheckedPieces struct{ *store.Blob }

func (p uncheckedPieces) Write(i int, b []byte, off int64) error {
	if _, err := p.WriteAt(b, int64(i)*p.PieceLength()+off); err != nil {
		return errors.Join(errStore, err)
	}
	return nil
}

func (p uncheckedPieces) Finish(i int) error {
	if err := p.MarkPiece(i); err != nil {
		return errors.Join(errStore, err)
	}
	return nil
}
