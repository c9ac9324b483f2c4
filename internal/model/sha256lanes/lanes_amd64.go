//go:build !purego

package sha256lanes

import "github.com/klauspost/cpuid/v2"

// wide is true if processor and kernel support the instructions of compress.
var wide = cpuid.CPU.Supports(cpuid.AVX512F, cpuid.AVX512BW)

// compress adds the next blocks of each lane's message to the lane's state. The number of blocks must not be 0.
//
//go:noescape
func compress(s *state, at *[lanes]*byte, blocks int)

// paired is true if the processor supports the instructions of compressPair.
var paired = cpuid.CPU.Supports(cpuid.SHA, cpuid.SSSE3)

// compressPair adds the next blocks of two messages to their states. The number of blocks must not be 0.
//
//go:noescape
func compressPair(s *pairState, a, b *byte, blocks int)
