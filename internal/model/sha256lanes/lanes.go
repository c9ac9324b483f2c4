// Package sha256lanes computes up to 16 SHA-256 digests at the same time, each in one lane of the AVX-512 registers.
// This is two to three times as fast as the processor's SHA instructions, where each instruction has to wait for the
// result of the previous one. Without AVX-512, it computes two digests at a time with the SHA instructions, so that
// one runs while the other waits. On other processors, and with the build tag purego, it uses crypto/sha256.
//
// Package model uses it for the leaves of BEP 52 hash trees, which are blocks of 16 KiB.
package sha256lanes

import (
	"crypto/sha256"
	"encoding/binary"
)

const (
	lanes = 16
	block = 64 // bytes, the unit of FIPS 180-4
	// worthwhile is the smallest number of messages for which all lanes together are faster than one message after
	// the other.
	worthwhile = 8
)

// Sums computes the SHA-256 digests of len(dst) messages of size bytes each, which follow each other in messages:
// dst[i] is the digest of messages[i*size:(i+1)*size]. It panics if messages has another length, or size is 0.
func Sums[H ~[sha256.Size]byte](dst []H, messages []byte, size int) {
	if size <= 0 || len(messages) != len(dst)*size {
		panic("sha256lanes: not a message for each digest")
	}
	sumsWith(dst, messages, size, wide, paired)
}

// sumsWith is Sums with a choice of instructions.
func sumsWith[H ~[sha256.Size]byte](dst []H, messages []byte, size int, wide, paired bool) {
	for wide && size%block == 0 && len(dst) >= worthwhile {
		n := min(len(dst), lanes)
		sums(dst[:n], messages, size)
		dst, messages = dst[n:], messages[n*size:]
	}
	for paired && size%block == 0 && len(dst) >= 2 {
		sumPair(dst[:2], messages, size)
		dst, messages = dst[2:], messages[2*size:]
	}
	for i := range dst {
		dst[i] = sha256.Sum256(messages[i*size : (i+1)*size])
	}
}

// state has the eight words of each lane's hash.
type state [8][lanes]uint32

// sums computes up to one digest per lane.
func sums[H ~[sha256.Size]byte](dst []H, messages []byte, size int) {
	var s state
	var at [lanes]*byte
	for l := range lanes {
		for w, v := range initial {
			s[w][l] = v
		}
		at[l] = &messages[min(l, len(dst)-1)*size] // unused lanes repeat the last message
	}
	compress(&s, &at, size/block)
	pad := padding(size)
	for l := range at {
		at[l] = &pad[0]
	}
	compress(&s, &at, 1)
	for l := range dst {
		for w := range s {
			binary.BigEndian.PutUint32(dst[l][4*w:], s[w][l])
		}
	}
}

// padding returns the last block of a message of whole blocks (FIPS 180-4, section 5.1.1): a one bit, zeros, and the
// length in bits.
func padding(size int) (pad [block]byte) {
	pad[0] = 0x80
	binary.BigEndian.PutUint64(pad[block-8:], uint64(size)*8)
	return pad
}

// pairState has the words of two hashes, in the order of the SHA instructions: f, e, b, a, h, g, d, c.
type pairState [2][8]uint32

// sumPair computes two digests.
func sumPair[H ~[sha256.Size]byte](dst []H, messages []byte, size int) {
	order := [8]int{5, 4, 1, 0, 7, 6, 3, 2}
	var s pairState
	for at, w := range order {
		s[0][at], s[1][at] = initial[w], initial[w]
	}
	compressPair(&s, &messages[0], &messages[size], size/block)
	pad := padding(size)
	compressPair(&s, &pad[0], &pad[0], 1)
	for l := range s {
		for at, w := range order {
			binary.BigEndian.PutUint32(dst[l][4*w:], s[l][at])
		}
	}
}

// initial is the initial hash value (FIPS 180-4, section 5.3.3).
var initial = [8]uint32{
	0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
}
