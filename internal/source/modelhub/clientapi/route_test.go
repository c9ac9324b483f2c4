package clientapi

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

func TestParse(t *testing.T) {
	const hf, ms, commit = clientcache.HuggingFace, clientcache.ModelScope, "0123456789abcdef0123456789abcdef01234567"
	for line, want := range map[string]Route{
		"GET /api/models/a/b":                                {hf, Info, "a/b", "", ""},
		"GET /api/models/a/b/":                               {hf, Info, "a/b", "", ""},
		"GET /api/models/gpt2":                               {hf, Info, "gpt2", "", ""},
		"GET /api/models/gpt2/revision/refs%2Fpr%2F1":        {hf, Info, "gpt2", "refs/pr/1", ""},
		"GET /api/models/a/tree/tree/main/c%2Fd/":            {hf, Tree, "a/tree", "main", "c/d"},
		"GET /api/models/a/b/refs":                           {hf, Refs, "a/b", "", ""},
		"GET /api/models/a/b/auth-check":                     {hf, AuthCheck, "a/b", "", ""},
		"GET /api/models/a/b/xet-read-token/v1":              {hf, XetToken, "a/b", "v1", ""},
		"POST /api/models/a/b/paths-info/v1":                 {hf, Paths, "a/b", "v1", ""},
		"HEAD /gpt2/resolve/main/c/d":                        {hf, File, "gpt2", "main", "c/d"},
		"GET /api/resolve-cache/models/a/b/" + commit + "/c": {hf, File, "a/b", commit, "c"},
		"GET /api/whoami-v2":                                 {Hub: hf, Kind: Login},
		"GET /api/models/a/b/auth-check/write":               {Hub: hf},
		"GET /api/models/a/b/commits/main":                   {Hub: hf},
		"PUT /a/b/resolve/main/c":                            {Hub: hf},
		"GET /datasets/squad/resolve/main/c":                 {Hub: hf},
		"GET /datasets/a/b/resolve/main/c":                   {Hub: hf},
		"GET /a%2Fb/resolve/main/c":                          {Hub: hf},
		"GET /a/b":                                           {Hub: hf},

		"GET /openapi/v1/models/a/b":                          {ms, Info, "a/b", "", ""},
		"GET /api/v1/models/a/b/revisions":                    {ms, Refs, "a/b", "", ""},
		"GET /api/v1/models/a/b/repo/files?Root=c/":           {ms, Tree, "a/b", "", "c"},
		"GET /api/v1/models/a/b/repo?Revision=v1&FilePath=c":  {ms, File, "a/b", "v1", "c"},
		"POST /api/v1/login":                                  {Hub: ms, Kind: Login},
		"GET /api/v1/models/a/b/repo?Revision=v1&Revision=v2": {Hub: ms},
		"GET /api/v1/datasets/a/b/repo":                       {Hub: ms},
	} {
		method, target, _ := strings.Cut(line, " ")
		if got := Parse(httptest.NewRequest(method, target, nil)); got != want {
			t.Errorf("%s: got %+v", line, got)
		}
	}
}

// Whatever a client escapes comes back as it was.
func TestParseFindsAnyFile(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	words := []string{"resolve", "tree", "a b", "%2F", "词", "#", "?", "+", "x.y"}
	word := func() string { return words[random.IntN(len(words))] }
	for range 500 {
		want := Route{clientcache.HuggingFace, File, "owner/" + words[random.IntN(2)], word() + "/" + word(), word() + "/" + word()}
		target := fmt.Sprintf("/%s/resolve/%s/%s", want.Name, url.PathEscape(want.Revision), (&url.URL{Path: want.Path}).EscapedPath())
		if got := Parse(httptest.NewRequest(http.MethodGet, target, nil)); got != want {
			t.Fatalf("%s: got %+v", target, got)
		}
	}
}
