package publish

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFoldersAboveTheTargetAreCreated(t *testing.T) {
	t.Parallel()
	top := t.TempDir()
	p, err := choosePartialFolder(filepath.Join(top, "a/b/out"))
	if err != nil {
		t.Fatal(err)
	}
	if err := p.lock(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(p.release(false), os.WriteFile(filepath.Join(top, "file"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := choosePartialFolder(filepath.Join(top, "file/b/out")); err == nil {
		t.Error("a target below a file is accepted")
	}
}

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
