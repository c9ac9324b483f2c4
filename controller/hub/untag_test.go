package hub

import (
	"net/http"
	"path"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
)

// TestOnlyOwnTagsAreDeleted: a tag goes only if the registry has shown that it is of the image.
func TestOnlyOwnTagsAreDeleted(t *testing.T) {
	t.Parallel()
	h := newSigningHub(t, "")
	for name, c := range map[string]struct {
		moved   bool
		refused string
		status  int
		left    string
	}{
		"own":            {false, "", 0, ""},
		"other":          {true, "", 0, "v1 v1-modelpack"},
		"own-hidden":     {false, "GET v1", http.StatusNotFound, "v1"},
		"other-hidden":   {true, "GET v1", http.StatusNotFound, "v1 v1-modelpack"},
		"unreadable":     {false, "GET v1", http.StatusForbidden, "v1 v1-modelpack"},
		"second-refused": {false, "DELETE v1-modelpack", http.StatusForbidden, "v1 v1-modelpack"},
	} {
		own := h.push(h.main, name, "v1")
		if c.moved {
			h.push(commit{"b", map[string][]byte{"other": nil}}, name, "v1")
		}
		host := registrytest.Front(t, h.host, registrytest.RefuseIf(c.status, "", "", func(r *http.Request) bool {
			return r.Method+" "+path.Base(r.URL.Path) == c.refused
		}))
		at := []registries.Location{{Host: host, Repository: name, Tag: "v1", Insecure: true}}
		if err := h.packer.DeleteTagsOf(t.Context(), "", own, at); (err != nil) != (c.status == http.StatusForbidden) {
			t.Errorf("%s: %v", name, err)
		}
		if left, err := h.repository(name).ListTags(t.Context()); strings.Join(left, " ") != c.left {
			t.Errorf("%s: the tags %q are left, want %q: %v", name, left, c.left, err)
		}
	}
}
