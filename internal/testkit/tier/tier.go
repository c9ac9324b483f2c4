// Package tier leaves slow tests to .ci/run, and the slowest ones and large inputs to make test-long.
// Tests of access, deletion and old data are never left to the latter: every change has to pass them.
package tier

import (
	"os"
	"testing"
)

// IsLong reports whether make test-long runs the test.
func IsLong() bool { return os.Getenv("SHOAL_LONG") != "" }

// Slow skips the test in make test. A plain go test runs it, and so does .ci/run.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv("SHOAL_QUICK") != "" && !IsLong() {
		t.Skip("add QUICK= as .ci/run does, or run make test-long")
	}
}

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
