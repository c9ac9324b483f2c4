package store

import (
	"bytes"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"

	"github.com/shoal-project/shoal/internal/bitmap"
)

// blobState is the content of a blob's state file: what was synced to the disk before the file was
// written.
type blobState struct {
	Version int `json:"version"`
	// Pieces are the marked pieces.
	Pieces bitmap.Bitmap `json:"pieces"`
	// Stamps are the modification times of the files in nanoseconds, in the order of the layout. If a file's time
	// differs, the file may have been changed, and its pieces are hashed again.
	Stamps []int64 `json:"stamps"`
	// Frontier is the number of pieces that were hashed for the sha256 of the whole blob. Sum is
	// the state of this hash.
	Frontier int    `json:"frontier,omitempty"`
	Sum      []byte `json:"sum,omitempty"`
	// Verified says that the sha256 of the whole blob is right.
	Verified bool `json:"verified,omitempty"`
	// Contradicted says that all pieces are right and the sha256 is wrong: the manifest has a wrong
	// pieces root.
	Contradicted bool `json:"contradicted,omitempty"`
	// Skeleton says that the headers of the tar are right.
	Skeleton bool `json:"skeleton,omitempty"`
}

// encode returns the content of the file: a checksum in the first line, and the JSON. Without the
// checksum, a flipped bit on the disk could make a missing piece a marked one.
func (s blobState) encode() ([]byte, error) {
	body, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(body)
	return append(append([]byte(hex.EncodeToString(sum[:])), '\n'), body...), nil
}

// parseState reads the state file of a blob with this number of pieces and files.
func parseState(raw []byte, pieces, files int) (blobState, error) {
	head, body, ok := bytes.Cut(raw, []byte{'\n'})
	sum := sha256.Sum256(body)
	if !ok || string(head) != hex.EncodeToString(sum[:]) {
		return blobState{}, errors.New("state: checksum does not match")
	}
	var s blobState
	if err := parseVersioned(body, &s, &s.Version); err != nil {
		return blobState{}, fmt.Errorf("state: %w", err)
	}
	switch {
	case s.Pieces.Check(pieces) != nil:
		return blobState{}, fmt.Errorf("state: %w", s.Pieces.Check(pieces))
	case len(s.Stamps) != files:
		return blobState{}, fmt.Errorf("state: %d stamps for %d files", len(s.Stamps), files)
	case s.Frontier < 0 || s.Frontier > pieces:
		return blobState{}, fmt.Errorf("state: frontier %d of %d pieces", s.Frontier, pieces)
	case s.Verified && s.Contradicted:
		return blobState{}, errors.New("state: both verified and contradicted")
	}
	if _, err := restoreHash(s.Sum); err != nil {
		return blobState{}, err
	}
	if s.Frontier > 0 && len(s.Sum) == 0 {
		return blobState{}, errors.New("state: frontier without a sum")
	}
	return s, nil
}

// restoreHash returns the sha256 whose state saveHash has returned, or a new one if saved is empty.
func restoreHash(saved []byte) (hash.Hash, error) {
	h := sha256.New()
	if len(saved) == 0 {
		return h, nil
	}
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(saved); err != nil {
		return nil, fmt.Errorf("state: sum: %w", err)
	}
	return h, nil
}

func saveHash(h hash.Hash) ([]byte, error) { return h.(encoding.BinaryMarshaler).MarshalBinary() }
