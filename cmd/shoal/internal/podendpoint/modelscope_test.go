package podendpoint

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

func TestModelScope(t *testing.T) {
	e, _, _ := startFor(t, clientcache.ModelScope, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", "m_session_id=s; Path=/; Domain=modelscope.cn; HttpOnly; Secure")
		fmt.Fprint(w, "forwarded ", r.RequestURI)
	})
	const api, forwarded = "GET /api/v1/models/Acme/Tiny", "forwarded /hub/"
	check(t, e, map[string][]string{
		api:                                {`"Name":"Tiny","Owner":"Acme"`, `"Success":true`},
		"GET /openapi/v1/models/acme/tiny": {`"Name":"Tiny","Owner":"Acme"`},
		api + "/revisions":                 {`"Branches":[{"Revision":"master","CreatedAt":0},{"Revision":"refs/pr/1"`, `"Tags":[]`},

		api + "/repo/files?Revision=master&Recursive=True": {
			`"Name":"d","Path":"a b/c/d","Type":"blob","Revision":"` + commit + `","Sha256":"5ha-of-d","Size":4`,
			`"Sha256":"5ha-of-config"`, `"Path":"a b","Type":"tree"`, "!.msc", "!.tree.json",
		},
		api + "/repo/files?Recursive=False&Root=a+b":   {`"Path":"a b/c"`, "!a b/c/d", "!config.json"},
		api + "/repo/files?Revision=" + commit:         {"config.json"},
		api + "/repo/files?Revision=refs%2Fpr%2F1":     {"config.json"},
		api + "/repo/files?Revision=v2":                {"404 ", "has only the commit " + commit},
		api + "/repo/files?Root=original":              {"404 "},
		api + "/repo?Revision=master&FilePath=a+b/c/d": {"200 ", "deep"},
		api + "/repo?FilePath=pytorch_model.bin":       {"404 ", "has left it out"},
		api + "/repo?FilePath=../../.tree.json":        {"404 "},

		api + "2/repo/files":                      {forwarded},
		api + "/commits":                          {forwarded},
		"DELETE /api/v1/models/Acme/Tiny":         {forwarded},
		"GET /api/v1/datasets/Acme/Tiny":          {forwarded},
		"GET /Acme/Tiny/resolve/master/README.md": {forwarded},
		"POST /api/v1/login":                      {forwarded, "Set-Cookie:[m_session_id=s; Path=/; HttpOnly]"},
	})
}

// An earlier peer writes no listing, and ModelScope does not always tell the commit.
func TestModelScopeWithLittleKnown(t *testing.T) {
	dir := mount(t)
	for _, name := range []string{".tree.json", "snapshots/" + commit} {
		if err := os.Remove(filepath.Join(dir, "models/Acme--Tiny", name)); err != nil {
			t.Fatal(err)
		}
	}
	m, err := readModel(clientcache.ModelScope, dir, "Acme/Tiny")
	if err != nil || !m.lacksChecksums() {
		t.Fatal(m, err)
	}
	check(t, &Endpoint{hub: clientcache.ModelScope, models: []*model{m}}, map[string][]string{
		"GET /api/v1/models/Acme/Tiny/repo/files":             {`"Path":"config.json","Type":"blob","Revision":"","Sha256":"","Size":2`},
		"GET /api/v1/models/Acme/Tiny/repo/files?Revision=v2": {"has only the commit master"},
	})
}
