package csi

import (
	"os"
	"path/filepath"
	"testing"
)

// TestProgramIsCopiedInEachRun: a new peer replaces the program of an earlier one, which a loss of power may have cut off.
func TestProgramIsCopiedInEachRun(t *testing.T) {
	dir, file := filepath.Join(t.TempDir(), "by-name", ".program"), filepath.Join(t.TempDir(), "exe")
	for _, release := range []string{"first", "second"} {
		if err := os.WriteFile(file, []byte(release), 0o700); err != nil {
			t.Fatal(err)
		}
		f, d := newFake(t)
		d.cfg.Program = &Program{File: file, Dir: dir}
		target := filepath.Join(d.root, "mount")
		if _, err := d.publishProgram(Volume{Target: target}); err != nil || f.mounted[target] != dir {
			t.Fatalf("mounted %v: %v", f.mounted, err)
		}
		got, _ := os.ReadFile(filepath.Join(dir, programName))
		info, err := os.Stat(filepath.Join(dir, programName))
		if err != nil || string(got) != release || info.Mode().Perm() != 0o555 {
			t.Errorf("got %q, %v, %v", got, info, err)
		}
	}
}
