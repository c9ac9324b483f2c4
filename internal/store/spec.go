package store

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
)

// Key identifies a blob in the store.
type Key struct {
	// Digest is the sha256 of the blob.
	Digest digest.Digest `json:"digest"`
	// Root is the pieces root by which the pieces are verified. It is zero for a raw blob.
	Root model.Hash `json:"root,omitzero"`
	// Layout is a hash of the paths, sizes and modes of the layer's files. If two file tables describe the
	// same layer differently, one of them is wrong, and their blobs must not share files. It is
	// empty for a blob in one file.
	Layout string `json:"layout,omitempty"`
	// Scope separates copies of the same blob that must not replace each other. For example, not everybody may read all
	// of them, or two manifests give different sizes. Scope can be any text. It is empty for the layers of model
	// images.
	Scope string `json:"scope,omitempty"`
}

// LayerKey returns the key of a layer of a model image.
func LayerKey(l model.Layer) Key { return Key{Digest: l.Digest, Root: l.Root, Layout: hashLayout(l)} }

// String returns "<sha256>-<root>" or "<sha256>-raw", with the hashes in hexadecimal. The name of the blob's folder
// begins with it.
func (k Key) String() string {
	if k.Root.IsZero() {
		return k.Digest.Encoded() + "-raw"
	}
	return k.Digest.Encoded() + "-" + k.Root.String()
}

// dir returns the name of the blob's folder.
func (k Key) dir() string {
	name := k.String()
	if k.Layout != "" {
		name += "-" + k.Layout
	}
	if k.Scope != "" {
		sum := sha256.Sum256([]byte(k.Scope))
		name += "-for-" + hex.EncodeToString(sum[:16])
	}
	return name
}

func hashLayout(l model.Layer) string {
	sum := sha256.New()
	for _, m := range l.Files {
		if m.Executable {
			fmt.Fprint(sum, "x")
		}
		fmt.Fprintf(sum, "%d %s\x00", m.Size, m.Path)
	}
	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// Spec describes a blob.
type Spec struct {
	// Digest is the sha256 of the blob, Size its length in bytes.
	Digest digest.Digest
	Size   int64
	// Root is the BEP 52 pieces root. If it is zero, the blob can only be verified as a whole.
	Root model.Hash
	// Hashes is the hash layer. It may be nil if Root is zero, or if the store has the blob
	// already.
	Hashes model.HashLayer
	// Layer lists the files of the layer, each of which is stored separately. If Layer is nil, the blob is stored as
	// one file.
	Layer *model.Layer
	// Scope is as in Key.
	Scope string

	from *relinked // see Relink
}

// Key returns the key of the blob.
func (s Spec) Key() Key {
	key := Key{Digest: s.Digest, Root: s.Root}
	if s.Layer != nil {
		key = LayerKey(*s.Layer)
	}
	key.Scope = s.Scope
	return key
}

func (s Spec) validate() error {
	if err := digests.Check(s.Digest); err != nil {
		return err
	}
	if s.Size < 0 || s.Size > MaxSize {
		return fmt.Errorf("blob %s: size %d is out of range", s.Digest, s.Size)
	}
	if s.Layer != nil {
		if err := s.Layer.Validate(); err != nil {
			return err
		}
		if l := s.Layer; l.Digest != s.Digest || l.Size != s.Size || l.Root != s.Root {
			return fmt.Errorf("blob %s: its layer has another digest, size or root", s.Digest)
		}
	}
	if s.Root.IsZero() && s.Hashes != nil {
		return fmt.Errorf("blob %s: has hashes and no root to check them against", s.Digest)
	}
	if !s.Root.IsZero() && s.Hashes != nil {
		if err := checkHashes(s.Hashes, s.Root, s.Size); err != nil {
			return fmt.Errorf("blob %s: %w", s.Digest, err)
		}
	}
	return nil
}

// MaxSize is the largest size of a blob in bytes. It keeps sums of sizes from overflowing.
const MaxSize = 1 << 50

func checkHashes(hashes model.HashLayer, root model.Hash, size int64) error {
	wire, err := hashes.MarshalBinary()
	if err != nil {
		return err
	}
	_, err = model.ParseHashLayer(wire, root, size)
	return err
}

// rawPieceLength returns the length of the pieces of a raw blob of size bytes. These pieces have no hashes. They are
// only marked, so that an interrupted fetch can resume. The length is about a 256th of the blob, between 512 KiB and 4
// MiB, and never longer than a segment (see model.SegmentLength).
func rawPieceLength(size int64) int64 {
	length := int64(model.HashLayerPiece)
	for length < 4<<20 && size/length > 256 {
		length *= 2
	}
	return length
}

// pieceLength returns the length of all pieces but the last, in bytes.
func (s Spec) pieceLength() int64 {
	if s.Root.IsZero() {
		return rawPieceLength(s.Size)
	}
	return model.PieceLength(s.Size)
}

func (s Spec) countPieces() int {
	length := s.pieceLength()
	return int((s.Size + length - 1) / length)
}

// savedSpec is the JSON form of a Spec, in blob.json.
type savedSpec struct {
	Version int           `json:"version"`
	Digest  digest.Digest `json:"digest"`
	Size    int64         `json:"size"`
	Root    model.Hash    `json:"root,omitzero"`
	Layer   *model.Layer  `json:"layer,omitempty"`
	Scope   string        `json:"scope,omitempty"`
}

// formatVersion is the version of blob.json, of the state files and of the records.
const formatVersion = 1

// folderFormat is the version of the whole folder. In version 1, raw blobs had no scope (see Rescope).
// The lock file has it.
var folderFormat = format.Marker{Name: lockFile, Version: 2}

// parseVersioned reads blob.json, a state or a record into v. The error is format.ErrNewer for a file of a newer
// release. Any other error means that the file is damaged: a version below formatVersion was never written.
func parseVersioned[T any](raw []byte, v *T, version *int) error {
	err := json.Unmarshal(raw, v)
	if err == nil && *version == formatVersion {
		return nil
	}
	return cmp.Or(format.Check(raw, formatVersion), err, fmt.Errorf("has the impossible version %d", *version))
}

func (s Spec) encode() ([]byte, error) {
	return json.Marshal(savedSpec{formatVersion, s.Digest, s.Size, s.Root, s.Layer, s.Scope})
}

// parseSpec reads blob.json. The result does not include the hash layer, which has its own file.
func parseSpec(raw []byte) (Spec, error) {
	var saved savedSpec
	if err := parseVersioned(raw, &saved, &saved.Version); err != nil {
		return Spec{}, err
	}
	s := Spec{Digest: saved.Digest, Size: saved.Size, Root: saved.Root, Layer: saved.Layer, Scope: saved.Scope}
	return s, s.validate()
}
