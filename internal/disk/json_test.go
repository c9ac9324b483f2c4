package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMissingAndDamagedJSON(t *testing.T) {
	name := filepath.Join(t.TempDir(), "state.json")
	var got string
	if err := ReadJSON(name, &got); !errors.Is(err, fs.ErrNotExist) || IgnoreMissing(err) != nil {
		t.Errorf("a missing file: %v", err)
	}
	err := errors.Join(WriteJSONNoSync(name, "saved", 0o600), ReadJSON(name, &got))
	if err != nil || got != "saved" {
		t.Errorf("got %q, %v", got, err)
	}
	if err := os.Truncate(name, 0); err != nil { // as after a power failure
		t.Fatal(err)
	}
	err = IgnoreMissing(ReadJSON(name, &got))
	if err == nil || !strings.Contains(err.Error(), name) {
		t.Errorf("an empty file: %v", err)
	}
}
