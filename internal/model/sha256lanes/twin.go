package sha256lanes

import (
	"encoding"
	"encoding/binary"
	"hash"
)

// WriteTwins adds p to two hashes of crypto/sha256, in about the time that one of them needs. Their lengths so far have
// to differ by a multiple of 64 bytes, like those of a tar and a file in it. Otherwise, or if the processor lacks the
// instructions, it writes nothing and returns false.
func WriteTwins(a, b hash.Hash, p []byte) bool {
	if !paired {
		return false
	}
	first, second := save(a), save(b)
	if first == nil || second == nil || first.length()%block != second.length()%block {
		return false
	}
	if head := min(int(-first.length()%block), len(p)); head > 0 { // completes the current block
		a.Write(p[:head])
		b.Write(p[:head])
		first, second, p = save(a), save(b), p[head:]
	}
	whole := len(p) / block * block
	s := pairState{first.words(), second.words()}
	for at := 0; at < whole; at += twinStep {
		compressPair(&s, &p[at], &p[at], min(twinStep, whole-at)/block)
	}
	first.restore(a, s[0], whole)
	second.restore(b, s[1], whole)
	a.Write(p[whole:])
	b.Write(p[whole:])
	return true
}

// HasTwins reports whether the processor has the instructions for WriteTwins.
func HasTwins() bool { return paired }

// twinStep is how many bytes are hashed in one call. Assembly cannot be preempted, and would delay the collector.
const twinStep = 64 << 10

// savedHash is the binary form of a hash of crypto/sha256: a mark, eight words, the incomplete block, and the length.
// Package hash promises that later versions of Go can read it.
type savedHash []byte

const (
	savedMark   = "sha\x03"
	savedLength = len(savedMark) + 8*4 + block // where the length is
)

// savedOrder says which word of a savedHash is at each place of a pairState.
var savedOrder = [8]int{5, 4, 1, 0, 7, 6, 3, 2}

// save returns nil if h has another form.
func save(h hash.Hash) savedHash {
	m, ok := h.(interface {
		encoding.BinaryMarshaler
		encoding.BinaryUnmarshaler
	})
	if !ok {
		return nil
	}
	s, err := m.MarshalBinary()
	if err != nil || len(s) != savedLength+8 || string(s[:len(savedMark)]) != savedMark {
		return nil
	}
	return s
}

func (s savedHash) length() uint64 { return binary.BigEndian.Uint64(s[savedLength:]) }

func (s savedHash) words() (words [8]uint32) {
	for at, w := range savedOrder {
		words[at] = binary.BigEndian.Uint32(s[len(savedMark)+4*w:])
	}
	return words
}

// restore gives h the words that it has after `added` more bytes.
func (s savedHash) restore(h hash.Hash, words [8]uint32, added int) {
	for at, w := range savedOrder {
		binary.BigEndian.PutUint32(s[len(savedMark)+4*w:], words[at])
	}
	binary.BigEndian.PutUint64(s[savedLength:], s.length()+uint64(added))
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(s); err != nil {
		panic("sha256lanes: a hash refuses its own form: " + err.Error())
	}
}
