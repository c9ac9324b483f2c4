package digests

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestCheck(t *testing.T) {
	for d, ok := range map[string]bool{
		"sha256:" + strings.Repeat("a", 64):  true,
		"sha256:" + strings.Repeat("A", 64):  false,
		"sha256:" + strings.Repeat("a", 63):  false,
		"sha512:" + strings.Repeat("a", 128): false,
		strings.Repeat("a", 64):              false,
		"latest":                             false,
		"":                                   false,
	} {
		err := Check(digest.Digest(d))
		if (err == nil) != ok {
			t.Errorf("%q: %v", d, err)
		}
	}
	if err := Check(digest.Digest(strings.Repeat("x", 1<<20))); len(err.Error()) > 200 {
		t.Errorf("the error repeats %d bytes of a text from outside", len(err.Error()))
	}
}
