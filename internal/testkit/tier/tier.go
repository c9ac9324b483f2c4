// Package tier leaves slow tests, and the large inputs of others, to make test-long. Tests of access,
// deletion and old data are never left to it: every change has to pass them.
package tier

import (
	"os"
	"testing"
)

// IsLong reports whether make test-long runs the test.
func IsLong() bool { return os.Getenv("SHOAL_LONG") != "" }

// Long skips the test, except in make test-long.
func Long(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skip("run make test-long")
	}
}

// Pick returns long in make test-long, and otherwise usual. They are sizes, or numbers of rounds.
func Pick[T any](usual, long T) T {
	if IsLong() {
		return long
	}
	return usual
}
