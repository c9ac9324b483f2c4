//go:build !amd64 || purego

package sha256lanes

const wide, paired = false, false

func compress(*state, *[lanes]*byte, int) { panic("sha256lanes: not on this processor") }

func compressPair(*pairState, *byte, *byte, int) { panic("sha256lanes: not on this processor") }
