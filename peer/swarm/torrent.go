package swarm

import (
	"fmt"

	"github.com/anacrolix/torrent/bencode"
	"github.com/anacrolix/torrent/metainfo"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Torrent identifies a blob and its pieces.
type Torrent struct {
	Digest digest.Digest
	Size   int64 // bytes, at least 1
	Root   model.Hash
	// Pieces contains the hash of each piece of model.PieceLength(Size) bytes. The caller has verified them against Root.
	Pieces []model.Hash
}

// Key returns the text form of the swarm's wire.Key.
func (t Torrent) Key() string { return wire.Key{Digest: t.Digest, Root: t.Root}.String() }

func (t Torrent) validate() error {
	if err := t.Digest.Validate(); err != nil {
		return fmt.Errorf("digest %q: %w", t.Digest, err)
	}
	if t.Size <= 0 {
		return fmt.Errorf("blob %s: size %d", t.Digest, t.Size)
	}
	if want := model.NumPieces(t.Size); len(t.Pieces) != want {
		return fmt.Errorf("blob %s: %d piece hashes, its size needs %d", t.Digest, len(t.Pieces), want)
	}
	return nil
}

// info returns the bencoded info dictionary of a version 1 torrent (BEP 3). Its piece hashes are the first 20 bytes of the
// BEP 52 piece hashes. The library also supports version 2 torrents, but needs two to three times the CPU for them.
func (t Torrent) info() ([]byte, error) {
	pieces := make([]byte, 0, len(t.Pieces)*metainfo.HashSize)
	for _, h := range t.Pieces {
		pieces = append(pieces, h[:metainfo.HashSize]...)
	}
	b, err := bencode.Marshal(metainfo.Info{
		// The name contains the root, so that two roots of one digest have different info hashes, even if the first 20 bytes
		// of all piece hashes are equal. They must never share a swarm.
		Name:        t.Key(),
		PieceLength: model.PieceLength(t.Size),
		Pieces:      pieces,
		Length:      t.Size,
	})
	if err != nil {
		return nil, fmt.Errorf("info of %s: %w", t.Digest, err)
	}
	return b, nil
}

// span returns the offset and length of piece i in the blob.
func (t Torrent) span(i int) (off, length int64) {
	length = model.PieceLength(t.Size)
	off = int64(i) * length
	return off, min(length, t.Size-off)
}
