package publish

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestTargetAppearsBeforeLock lets another pull finish after this one has chosen its folder, and before it locks it.
func TestTargetAppearsBeforeLock(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	target := filepath.Join(parent, "out")
	beside, err := choosePartialFolder(target)
	if err := errors.Join(err, os.Mkdir(target, 0o755)); err != nil {
		t.Fatal(err)
	}
	if err := beside.lock(); !errors.Is(err, errTargetAppeared) {
		t.Errorf("got %v, want %v", err, errTargetAppeared)
	}
	if left, err := os.ReadDir(parent); err != nil || len(left) != 1 {
		t.Errorf("got %v, %v; want only the target", left, err)
	}
}
