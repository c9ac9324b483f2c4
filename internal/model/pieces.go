package model

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/sha256lanes"
)

// Sizes of the Merkle tree over a blob (BEP 52).
const (
	// LeafSize is how many bytes a leaf of the tree covers. BEP 52 calls them a block. Peers request
	// longer blocks: swarm.BlockSize.
	LeafSize = 16 << 10
	// HashLayerPiece is how many bytes a hash of a hash layer covers. The hashes of longer pieces
	// are computed from these.
	HashLayerPiece = 512 << 10
	// MaxPieces is the highest number of pieces of a swarm. The torrent library locks all pieces of
	// a swarm at once, so many pieces slow it down.
	MaxPieces = 10_000
)

// Hash is a node of the Merkle tree: the hash of a block, the hash of a piece, or the root.
type Hash [sha256.Size]byte

// String returns h in lower-case hexadecimal.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// IsZero reports whether h is unset.
func (h Hash) IsZero() bool { return h == Hash{} }

// MarshalText implements encoding.TextMarshaler.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Hash) UnmarshalText(text []byte) error {
	parsed, err := ParseHash(string(text))
	if err != nil {
		return err
	}
	*h = parsed
	return nil
}

// ParseHash reads 64 lower-case hexadecimal digits.
func ParseHash(s string) (Hash, error) {
	var h Hash
	raw, err := hex.AppendDecode(h[:0], []byte(s))
	if err != nil || len(raw) != len(h) || s != strings.ToLower(s) {
		return Hash{}, fmt.Errorf("%q is not a hash of 64 lower-case hexadecimal digits", s)
	}
	return Hash(raw), nil
}

// PieceLength returns the length of a swarm's pieces in bytes, for a blob of size bytes. Examples:
// 512 KiB for a blob of 1 GiB, 4 MiB for 10 GiB, 16 MiB for 64 GiB. It depends only on the size,
// because all nodes must compute the same info hash. Pieces are longer than 16 MiB only if there
// would be more than MaxPieces otherwise, which is the case above 156 GiB.
func PieceLength(size int64) int64 {
	length := int64(HashLayerPiece)
	for length < 16<<20 && size/length > 4096 {
		length *= 2
	}
	for countPieces(size, length) > MaxPieces {
		length *= 2
	}
	return length
}

// NumPieces returns the number of pieces of a blob of size bytes. An empty blob has none.
func NumPieces(size int64) int { return countPieces(size, PieceLength(size)) }

func countPieces(size, length int64) int { return int((size + length - 1) / length) }

// zeroTree returns the root of a tree of n absent leaves. n is a power of two. In BEP 52, an absent leaf is simply 32
// zero bytes. Nothing is hashed to produce it.
func zeroTree(n int64) Hash {
	var h Hash
	for ; n > 1; n /= 2 {
		h = joinHashes(h, h)
	}
	return h
}

func joinHashes(a, b Hash) Hash {
	var buf [2 * sha256.Size]byte
	copy(buf[:], a[:])
	copy(buf[sha256.Size:], b[:])
	return sha256.Sum256(buf[:])
}

// foldTree returns the root of a tree whose lowest level has `width` hashes, a power of two.
// That level starts with the hashes in `nodes`, and the rest is filled with `pad`. foldTree overwrites `nodes`.
func foldTree(nodes []Hash, width int64, pad Hash) Hash {
	if len(nodes) == 0 {
		for ; width > 1; width /= 2 {
			pad = joinHashes(pad, pad)
		}
		return pad
	}
	for ; width > 1; width /= 2 {
		half := (len(nodes) + 1) / 2
		for i := range half {
			right := pad
			if 2*i+1 < len(nodes) {
				right = nodes[2*i+1]
			}
			nodes[i] = joinHashes(nodes[2*i], right)
		}
		nodes = nodes[:half]
		pad = joinHashes(pad, pad)
	}
	return nodes[0]
}

func powerOfTwo(n int64) int64 {
	p := int64(1)
	for p < n {
		p *= 2
	}
	return p
}

// AppendLeaves hashes each LeafSize bytes of b, and appends the hashes to leaves. The last leaf may cover fewer bytes.
// Hashing is fastest if the length of b is a multiple of 16 leaves.
func AppendLeaves(leaves []Hash, b []byte) []Hash {
	whole, from := len(b)/LeafSize, len(leaves)
	leaves = slices.Grow(leaves, whole+1)[:from+whole]
	sha256lanes.Sums(leaves[from:], b[:whole*LeafSize], LeafSize)
	if rest := b[whole*LeafSize:]; len(rest) > 0 {
		leaves = append(leaves, sha256.Sum256(rest))
	}
	return leaves
}

// FoldPiece computes the hash of a piece from the hashes of its blocks. If the blob has several
// pieces, each one is padded to the piece length. If the blob is a single piece, it is padded to
// the next power of two, so that the result is the pieces root (BEP 52, "pieces root"). leaves is
// overwritten.
func FoldPiece(leaves []Hash, pieceLength, blobSize int64) Hash {
	width := pieceLength / LeafSize
	if blobSize <= pieceLength {
		width = powerOfTwo(int64(len(leaves)))
	}
	return foldTree(leaves, width, Hash{})
}

// PieceHash returns the hash of a piece from its bytes.
func PieceHash(piece []byte, pieceLength, blobSize int64) Hash {
	return FoldPiece(AppendLeaves(nil, piece), pieceLength, blobSize)
}

// Root computes the pieces root of a blob of size bytes from the hashes of its pieces. The root of
// an empty blob is the zero Hash.
func Root(hashes []Hash, pieceLength, size int64) Hash {
	switch len(hashes) {
	case 0:
		return Hash{}
	case 1:
		return hashes[0]
	}
	nodes := append([]Hash(nil), hashes...)
	return foldTree(nodes, powerOfTwo(int64(len(nodes))), zeroTree(pieceLength/LeafSize))
}

// ErrRootMismatch means that a hash layer does not belong to a pieces root.
var ErrRootMismatch = errors.New("hash layer does not match the pieces root")

// HashLayer has a hash for each HashLayerPiece bytes of a blob. With it, a node verifies each piece
// as soon as it arrives. In its binary form, the hashes follow each other, 32 bytes each.
type HashLayer []Hash

// MarshalBinary returns the binary form.
func (l HashLayer) MarshalBinary() ([]byte, error) {
	var buf bytes.Buffer
	buf.Grow(len(l) * sha256.Size)
	for _, h := range l {
		buf.Write(h[:])
	}
	return buf.Bytes(), nil
}

// ParseHashLayer reads the binary form of the hash layer of a blob of size bytes, and checks it
// against the pieces root. The error is ErrRootMismatch, or says that the length is wrong.
func ParseHashLayer(wire []byte, root Hash, size int64) (HashLayer, error) {
	want := countPieces(size, HashLayerPiece)
	if len(wire) != want*sha256.Size {
		return nil, fmt.Errorf("hash layer has %d bytes, a blob of %d bytes needs %d", len(wire), size, want*sha256.Size)
	}
	layer := make(HashLayer, want)
	for i := range layer {
		copy(layer[i][:], wire[i*sha256.Size:])
	}
	if Root(layer, HashLayerPiece, size) != root {
		return nil, ErrRootMismatch
	}
	return layer, nil
}

// Pieces returns the hashes of the pieces of a blob of size bytes. pieceLength is a power of two
// and at least HashLayerPiece.
func (l HashLayer) Pieces(pieceLength, size int64) []Hash {
	group := int(pieceLength / HashLayerPiece)
	if group == 1 || len(l) <= 1 {
		return append([]Hash(nil), l...)
	}
	if size <= pieceLength {
		return []Hash{Root(l, HashLayerPiece, size)}
	}
	pad := zeroTree(HashLayerPiece / LeafSize)
	out := make([]Hash, 0, countPieces(size, pieceLength))
	for i := 0; i < len(l); i += group {
		nodes := append([]Hash(nil), l[i:min(i+group, len(l))]...)
		out = append(out, foldTree(nodes, int64(group), pad))
	}
	return out
}

// PieceHasher computes the hash layer of a blob that is written to it. The zero value is ready to
// use.
type PieceHasher struct {
	layer  HashLayer
	leaves []Hash
	block  []byte
	size   int64
}

// Write hashes the next bytes. It never fails.
func (p *PieceHasher) Write(b []byte) (int, error) {
	n := len(b)
	p.size += int64(n)
	for len(b) > 0 {
		if len(p.block) == 0 && len(b) >= LeafSize {
			b = p.addLeaves(b)
			continue
		}
		take := min(LeafSize-len(p.block), len(b))
		p.block = append(p.block, b[:take]...)
		b = b[take:]
		if len(p.block) == LeafSize {
			p.addLeaves(p.block)
			p.block = p.block[:0]
		}
	}
	return n, nil
}

// ReadFrom implements io.ReaderFrom. It reads 16 blocks at a time, because that is fastest to hash.
func (p *PieceHasher) ReadFrom(r io.Reader) (int64, error) {
	buf := make([]byte, 16*LeafSize)
	for total := int64(0); ; {
		n, err := io.ReadFull(r, buf)
		_, _ = p.Write(buf[:n])
		total += int64(n)
		switch {
		case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
			return total, nil
		case err != nil:
			return total, err
		}
	}
}

// addLeaves hashes the whole blocks at the beginning of b, up to the end of the current piece. It
// returns the rest of b. b must have at least one whole block.
func (p *PieceHasher) addLeaves(b []byte) []byte {
	if len(p.leaves) == HashLayerPiece/LeafSize {
		p.closePiece()
	}
	n := min(len(b)/LeafSize, HashLayerPiece/LeafSize-len(p.leaves)) * LeafSize
	p.leaves = AppendLeaves(p.leaves, b[:n])
	return b[n:]
}

// closePiece computes the hash of a full piece. It is called only when another block follows. The
// last piece of a blob is closed by Sum, because its padding depends on the blob's size.
func (p *PieceHasher) closePiece() {
	p.layer = append(p.layer, FoldPiece(p.leaves, HashLayerPiece, HashLayerPiece+1))
	p.leaves = p.leaves[:0]
}

// Sum returns the hash layer and the pieces root of the blob. Write must not be called afterwards.
func (p *PieceHasher) Sum() (HashLayer, Hash) {
	if len(p.block) > 0 {
		if len(p.leaves) == HashLayerPiece/LeafSize {
			p.closePiece()
		}
		p.leaves = AppendLeaves(p.leaves, p.block)
		p.block = nil
	}
	if len(p.leaves) > 0 {
		p.layer = append(p.layer, FoldPiece(p.leaves, HashLayerPiece, p.size))
		p.leaves = nil
	}
	return p.layer, Root(p.layer, HashLayerPiece, p.size)
}

// State returns the hashes so far, to resume an interrupted upload later. ok is false unless the
// number of written bytes is a multiple of HashLayerPiece.
func (p *PieceHasher) State() (layer HashLayer, size int64, ok bool) {
	if p.size%HashLayerPiece != 0 {
		return nil, 0, false
	}
	if len(p.leaves) > 0 {
		p.closePiece()
	}
	return p.layer, p.size, true
}

// ResumePieceHasher returns a PieceHasher that continues after the bytes for which State returned
// layer and size.
func ResumePieceHasher(layer HashLayer, size int64) *PieceHasher {
	return &PieceHasher{layer: append(HashLayer(nil), layer...), size: size}
}
