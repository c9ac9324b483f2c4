// Package xethash computes the hash by which Hugging Face's storage Xet names a file. Repositories of
// the kind "Xet V2" list no other checksum for their large files. Packings call it.
//
// A file is cut into chunks where its content says so. Its hash is the root of a tree above the
// chunks' hashes. See huggingface/hub-docs/docs/xet/chunking.md and hashing.md.
package xethash

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"lukechampine.com/blake3"
)

// The rules for chunks, from chunking.md. Sizes are in bytes.
const (
	minChunk = 8 << 10
	maxChunk = 128 << 10
	// endMask has the bits of the rolling hash that are zero at the end of a chunk.
	endMask = 0xffff << 48
	// window is on how many bytes the rolling hash depends.
	window = 64
)

// The rules for the tree, which only the code has: huggingface/xet-core, aggregated_hashes.rs.
const (
	minChildren, maxChildren = 3, 9
	// endDivisor divides the hash of a node's last child.
	endDivisor = 4
)

// The keys of BLAKE3, from hashing.md.
var (
	chunkKey = [32]byte{
		102, 151, 245, 119, 91, 149, 80, 222, 49, 53, 203, 172, 165, 151, 24, 28,
		157, 228, 33, 16, 155, 235, 43, 88, 180, 208, 176, 75, 147, 173, 242, 41,
	}
	nodeKey = [32]byte{
		1, 126, 197, 199, 165, 71, 41, 150, 253, 148, 102, 102, 180, 138, 2, 230,
		93, 221, 83, 111, 55, 199, 109, 210, 248, 99, 82, 230, 74, 83, 113, 63,
	}
	fileKey [32]byte
)

// sum is a hash as Xet prints it: four numbers.
type sum [4]uint64

func keyedSum(key *[32]byte, data []byte) (s sum) {
	h := blake3.New(32, key[:])
	_, _ = h.Write(data) // hashes never fail
	_, _ = binary.Decode(h.Sum(nil), binary.LittleEndian, s[:])
	return s
}

func (s sum) appendTo(b []byte, order binary.AppendByteOrder) []byte {
	for _, word := range s {
		b = order.AppendUint64(b, word)
	}
	return b
}

// node is a chunk, or several nodes.
type node struct {
	Sum  sum   `json:"sum"`
	Size int64 `json:"size"`
}

func parentOf(children []node) (parent node) {
	var text []byte
	for _, c := range children {
		text = fmt.Appendf(text, "%x : %d\n", c.Sum.appendTo(nil, binary.BigEndian), c.Size)
		parent.Size += c.Size
	}
	parent.Sum = keyedSum(&nodeKey, text)
	return parent
}

// tree has the nodes without a parent yet, by their height.
type tree [][]node

func (t *tree) add(height int, n node) {
	if height == len(*t) {
		*t = append(*t, nil)
	}
	siblings := append((*t)[height], n)
	(*t)[height] = siblings
	if len(siblings) == maxChildren || len(siblings) >= minChildren && n.Sum[3]%endDivisor == 0 {
		(*t)[height] = nil
		t.add(height+1, parentOf(siblings))
	}
}

// finish gives the remaining nodes their parents, and returns the root. t must not be empty.
func (t *tree) finish() node {
	for height := 0; ; height++ {
		left := (*t)[height]
		if height == len(*t)-1 && len(left) == 1 {
			return left[0]
		}
		if len(left) > 0 {
			t.add(height+1, parentOf(left))
		}
	}
}

// Hash implements hash.Hash. The zero value is the hash of no bytes.
type Hash struct{ state }

// state is what MarshalBinary saves.
type state struct {
	// Chunk is the beginning of the current chunk, and Rolling the rolling hash at its end.
	Chunk   []byte `json:"chunk"`
	Rolling uint64 `json:"rolling"`
	Tree    tree   `json:"tree"`
}

// Write implements io.Writer. It never fails.
func (h *Hash) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n, ends := h.scan(rest)
		chunk := rest[:n]
		if len(h.Chunk) > 0 || !ends {
			h.Chunk = append(h.Chunk, chunk...)
			chunk = h.Chunk
		}
		if ends {
			h.Tree.add(0, leafOf(chunk))
			h.Chunk, h.Rolling = h.Chunk[:0], 0
		}
		rest = rest[n:]
	}
	return len(p), nil
}

func leafOf(chunk []byte) node { return node{keyedSum(&chunkKey, chunk), int64(len(chunk))} }

// scan returns how many bytes of p belong to the current chunk, and whether it ends with them.
func (h *Hash) scan(p []byte) (n int, ends bool) {
	before, rolling := len(h.Chunk), h.Rolling
	p = p[:min(len(p), maxChunk-before)]
	for i := max(minChunk-window-before, 0); i < len(p); i++ {
		rolling = rolling<<1 + gear[p[i]]
		if rolling&endMask == 0 && before+i+1 >= minChunk {
			return i + 1, true
		}
	}
	h.Rolling = rolling
	return len(p), before+len(p) == maxChunk
}

// Sum appends the hash to b, in the order in which hubs print its digits.
func (h *Hash) Sum(b []byte) []byte {
	t := make(tree, len(h.Tree))
	for height, nodes := range h.Tree {
		t[height] = slices.Clone(nodes)
	}
	if len(h.Chunk) > 0 {
		t.add(0, leafOf(h.Chunk))
	}
	var file sum // an empty file has only zeros
	if len(t) > 0 {
		file = keyedSum(&fileKey, t.finish().Sum.appendTo(nil, binary.LittleEndian))
	}
	return file.appendTo(b, binary.BigEndian)
}

// Reset implements hash.Hash.
func (h *Hash) Reset() { *h = Hash{} }

// Size implements hash.Hash.
func (*Hash) Size() int { return 32 }

// BlockSize implements hash.Hash.
func (*Hash) BlockSize() int { return 1 }

// MarshalBinary returns the state of h. It contains up to 128 KiB of the file.
func (h *Hash) MarshalBinary() ([]byte, error) { return json.Marshal(h.state) }

// UnmarshalBinary restores a result of MarshalBinary.
func (h *Hash) UnmarshalBinary(saved []byte) error {
	var s state
	if err := json.Unmarshal(saved, &s); err != nil {
		return fmt.Errorf("read the state of a Xet hash: %w", err)
	}
	lacksTop := len(s.Tree) > 0 && len(s.Tree[len(s.Tree)-1]) == 0
	if len(s.Chunk) >= maxChunk || lacksTop {
		return errors.New("the state of a Xet hash is damaged")
	}
	h.state = s
	return nil
}
