package modelsig

import (
	"os"
	"strings"
	"testing"
)

// FuzzParse: packing reads model.sig before anybody has checked its signer.
func FuzzParse(f *testing.F) {
	raw, err := os.ReadFile("../testdata/v1.1.0-elliptic-key.sig")
	if files, parseErr := Parse(raw); len(files) != 2 {
		f.Fatal(files, err, parseErr)
	}
	f.Add(raw, "signme-1")
	f.Fuzz(func(t *testing.T, raw []byte, name string) {
		files, err := Parse(raw)
		if err == nil {
			err = files.Compare(map[string]int64{name: 1})
		}
		if err != nil && (len(err.Error()) >= 300 || strings.Contains(err.Error(), "\n")) {
			t.Errorf("the error is no short line: %q", err)
		}
	})
}
