package wire

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
)

func TestKey(t *testing.T) {
	text := strings.Repeat("01", 32) + "-" + strings.Repeat("ab", 32)
	key, err := ParseKey(text)
	if err != nil || key.Digest != digest.Digest("sha256:"+strings.Repeat("01", 32)) || key.String() != text {
		t.Errorf("ParseKey returns %v, %v", key, err)
	}
	for _, wrong := range []string{"", "-", strings.Repeat("01", 32), text + "0", strings.ToUpper(text)} {
		if key, err := ParseKey(wrong); err == nil {
			t.Errorf("ParseKey(%q) returns %v", wrong, key)
		}
	}
	if got := (Key{Digest: "malformed", Root: model.Hash{1}}).String(); !strings.HasPrefix(got, "-01") {
		t.Errorf("a malformed digest gives %q", got)
	}
}

// FuzzParseKey checks that each key has only one text form.
func FuzzParseKey(f *testing.F) {
	f.Add(strings.Repeat("01", 32) + "-" + strings.Repeat("ab", 32))
	f.Add("")
	f.Add("-")
	f.Fuzz(func(t *testing.T, s string) {
		key, err := ParseKey(s)
		if err == nil && key.String() != s {
			t.Fatalf("key %q comes back as %q", s, key)
		}
	})
}

func TestIsMirror(t *testing.T) {
	for name, want := range map[string]bool{"mirror": true, "mirror/east": true, "mirror-1": false, "node": false, "": false} {
		if got := IsMirror(name); got != want {
			t.Errorf("IsMirror(%q) = %v", name, got)
		}
	}
}
