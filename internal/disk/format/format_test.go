package format

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestClaim(t *testing.T) {
	const current = `{"version":2}` + "\n"
	for _, tc := range []struct {
		name, found string
		newer       bool
	}{
		{name: "missing"},
		{name: "earlier", found: `{"version":1}`},
		{name: "the same", found: current},
		{name: "zeros after a power failure", found: string(make([]byte, 100))},
		{name: "newer", found: `{"version":3}`, newer: true},
		{name: "newer, with other keys", found: `{"size":{"of":[1]},"version":10}`, newer: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			marker, dir := Marker{Name: File, Version: 2}, t.TempDir()
			name := filepath.Join(dir, File)
			if tc.found != "" {
				if err := os.WriteFile(name, []byte(tc.found), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			want, wantErr := current, error(nil)
			if tc.newer {
				want, wantErr = tc.found, ErrNewer
			}
			if err := marker.Check(dir); !errors.Is(err, wantErr) {
				t.Errorf("Check: %v, want %v", err, wantErr)
			}
			if err := marker.Claim(dir); !errors.Is(err, wantErr) {
				t.Errorf("Claim: %v, want %v", err, wantErr)
			}
			if got, err := os.ReadFile(name); err != nil || string(got) != want {
				t.Errorf("the marker is %q (%v), want %q", got, err, want)
			}
		})
	}
}

func FuzzCheck(f *testing.F) {
	for _, seed := range []string{``, `null`, `{"version":1}`, `{"version":2,"size":"x"}`, `{"version":"2"}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, object []byte) {
		if err := Check(object, 1); err != nil && (!errors.Is(err, ErrNewer) || !json.Valid(object)) {
			t.Errorf("%q is damaged, and counts as newer: %v", object, err)
		}
	})
}
