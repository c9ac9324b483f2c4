package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/mirrorclient"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// readRetry pauses for about a second after the first failed read, and for about a minute after many.
var readRetry = retry.Policy{Tries: retry.Forever, Base: 4 * time.Second / 3, Max: 80 * time.Second}

// errStore means that the store does not accept bytes. Another registry would not help.
var errStore = errors.New("the store does not take the blob")

// fetchMissing makes sure that the store has the n bytes at off. It reads the missing pieces from the registries,
// without a swarm. It tries until it has them, or until the store fails.
func (t *transfer) fetchMissing(ctx context.Context, off, n int64) error {
	for attempt := range readRetry.Attempts(ctx) {
		err := t.tryFetchMissing(ctx, off, n)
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

func (t *transfer) tryFetchMissing(ctx context.Context, off, n int64) error {
	length := t.blob.PieceLength()
	buf := make([]byte, 256<<10)
	for i := int(off / length); i < int((off+n+length-1)/length); i++ {
		if t.blob.Have(i) {
			continue
		}
		at := int64(i) * length
		if _, err := AskUntilAnswered(ctx, t.repositories(), func(repo *registry.Repository) (struct{}, error) {
			return struct{}{}, t.readRange(ctx, repo, at, min(length, t.size-at), buf)
		}); err != nil {
			return err
		}
		if err := t.blob.MarkPiece(i); err != nil {
			return errors.Join(errStore, err)
		}
	}
	return nil
}

// readRange copies the n bytes at off from a repository into the store.
func (t *transfer) readRange(ctx context.Context, repo *registry.Repository, off, n int64, buf []byte) error {
	desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: t.key.Digest, Size: t.size}
	body, err := repo.OpenRange(ctx, desc, off, n)
	if err != nil {
		return err
	}
	defer body.Close()
	for done := int64(0); done < n; {
		next := buf[:min(int64(len(buf)), n-done)]
		if err := t.manager.cfg.Wait(ctx, len(next)); err != nil {
			return err
		}
		k, err := io.ReadFull(body, next)
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", done+int64(k), n, err)
		}
		t.mu.Lock()
		t.past.FromRegistry += int64(k)
		t.mu.Unlock()
		if _, err := t.blob.WriteAt(next, off+done); err != nil {
			return errors.Join(errStore, err)
		}
		done += int64(k)
	}
	return nil
}
