package sigformat

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// FuzzSubjectOf: each digest comes back from its tag, and only cosign's two tags name a digest.
func FuzzSubjectOf(f *testing.F) {
	d := digest.FromString("model")
	for _, tag := range []string{"", "v1.sig", Tag(d), ListTag(d), ListTag(d) + ".att",
		Tag(d) + ".sig", d.String() + ".sig"} {
		f.Add(tag)
	}
	f.Fuzz(func(t *testing.T, tag string) {
		if got, ok := SubjectOf(Tag(digest.FromString(tag))); !ok || got != digest.FromString(tag) {
			t.Errorf("got %s, %v", got, ok)
		}
		if d, ok := SubjectOf(tag); ok && (d.Validate() != nil || strings.Replace(tag, ".att", ".sig", 1) != Tag(d)) {
			t.Errorf("%q names %s", tag, d)
		}
	})
}
