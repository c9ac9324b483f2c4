package builtin

import "slices"

// This file chooses what is given up when a model waits for room. The hub calls it for the built-in
// registry, and package byname for the limits of a namespace.
//
// It guarantees that nothing is chosen unless the model then fits, and that the model would not fit
// without any one of the chosen things.

// Fewest returns a part of candidates that is enough, or nil if all of them together are not. It prefers the
// earlier ones, and keeps their order. Adding a candidate must never make isEnough false.
//
// For example, if 10 bytes are lacking, the sizes 1, 8, 4, 20 give 8 and 4.
func Fewest[T any](candidates []T, isEnough func([]T) bool) []T {
	if !isEnough(candidates) {
		return nil
	}
	count := 0
	for !isEnough(candidates[:count]) {
		count++
	}
	chosen := slices.Clone(candidates[:count])
	for i := count - 1; i >= 0; i-- { // the later ones are the greater loss
		if rest := slices.Delete(slices.Clone(chosen), i, i+1); isEnough(rest) {
			chosen = rest
		}
	}
	return chosen
}
