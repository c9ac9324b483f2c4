package disk

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWriteFile(t *testing.T) {
	for name, write := range map[string]func(string, []byte, os.FileMode) error{"synced": WriteFile, "not synced": WriteFileNoSync, "in memory": WriteFileInMemory} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			at := filepath.Join(dir, "state.json")
			for _, text := range []string{"first, and longer", "second"} {
				if err := write(at, []byte(text), 0o640); err != nil {
					t.Fatal(err)
				}
				if got, err := os.ReadFile(at); err != nil || string(got) != text {
					t.Errorf("the file has %q, %v; want %q", got, err, text)
				}
			}
			if info, err := os.Stat(at); err != nil || info.Mode().Perm() != 0o640 {
				t.Errorf("mode: %v, %v", info, err)
			}
			if err := os.Mkdir(filepath.Join(dir, "folder"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := write(filepath.Join(dir, "folder"), nil, 0o600); err == nil {
				t.Error("a folder was replaced by a file")
			}
			if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
				t.Errorf("a failed write left something behind: %v, %v", entries, err)
			}
		})
	}
}

func TestRemoveUnfinished(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{TempPrefix + "123", "other"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := RemoveUnfinished(dir); err != nil {
		t.Error(err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 || entries[0].Name() != "other" {
		t.Errorf("left: %v, %v", entries, err)
	}
	if err := RemoveUnfinished(filepath.Join(dir, "none")); err != nil {
		t.Errorf("a folder that does not exist: %v", err)
	}
}
