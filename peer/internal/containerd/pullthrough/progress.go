package pullthrough

import (
	"context"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
)

// progress is how far a blob was when a reader last looked.
type progress struct {
	// changed is closed when a piece has arrived or was hashed since.
	changed <-chan struct{}
	// atNode and atMirror are the bytes that they have received.
	atNode, atMirror int64
}

// Advanced implements pullapi.ArrivingBlob.
func (b *arrivingBlob) Advanced(ctx context.Context, off int64) bool {
	return b.advancedAtNode() || b.advancedAtMirror(ctx, off)
}

// advancedAtNode also counts the bytes of unfinished pieces. At 10 KiB/s, one piece takes a minute.
func (b *arrivingBlob) advancedAtNode() bool {
	before, stats, stored := b.seen, b.blob.layer.Stats(), b.blob.layer.Blob()
	if b.isStoredLayer() {
		stats = b.server.cfg.Transfers.Stats() // its sha256 may wait until other layers have arrived
	}
	b.seen.changed = stored.Changed()
	b.seen.atNode = stats.FromRegistry + stats.FromPeers
	return isClosed(before.changed) || b.seen.atNode > before.atNode
}

// advancedAtMirror asks the mirror, because nodes that share a blob get nothing of a segment before
// the mirror has all of it. With 256 MiB at 5 MiB/s, that takes a minute.
func (b *arrivingBlob) advancedAtMirror(ctx context.Context, off int64) bool {
	stored := b.blob.layer.Blob()
	if off >= stored.Size() || stored.Have(int(off/stored.PieceLength())) {
		return false
	}
	registries := b.server.cfg.Registries
	repos, err := registries.OpenBlob(b.reference, b.blob.digest, nil)
	if err != nil {
		return false
	}
	defer repos.Close()
	for _, mirror := range repos[:len(registries.Mirrors)] {
		if received := mirrorclient.Received(ctx, mirror, b.blob.digest, off); received > b.seen.atMirror {
			b.seen.atMirror = received
			return true
		}
	}
	return false
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
