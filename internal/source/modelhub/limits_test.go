package modelhub

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// pageServer answers each request for a listing with page. Its links go round in a circle if endless is set.
type pageServer struct {
	page    string
	endless bool
}

func (p pageServer) RoundTrip(r *http.Request) (*http.Response, error) {
	body, header := p.page, http.Header{}
	if strings.Contains(r.URL.Path, "/revision/") {
		body = `{"sha":"` + strings.Repeat("a", 40) + `"}`
	} else if p.endless {
		next := map[string]string{"": "a", "a": "b", "b": "a"}[r.URL.Query().Get("cursor")]
		header.Set("Link", `<?cursor=`+next+`>; rel="next"`)
	}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func listPages(t *testing.T, h hub, server pageServer) ([]model.File, error) {
	s, err := newSource(h, Config{Model: name, Endpoint: "http://hub.invalid", Options: remote.Options{Retry: retry.Policy{Tries: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	s.client = &http.Client{Transport: server}
	return s.List(wait.Context(t))
}

func inTree(entries string) string {
	return `{"Code":200,"Success":true,"Data":{"Files":[` + entries + `]}}`
}

func TestHostileListings(t *testing.T) {
	for _, tc := range []struct {
		hub    hub
		server pageServer
		want   string
	}{
		{huggingFace, pageServer{"[]", true}, "does not go on"},
		{huggingFace, pageServer{page: "[" + strings.Repeat("0,", 1<<20) + "0]"}, "more than 200000 items"},
		{huggingFace, pageServer{page: `[{"type":"file","path":"` + strings.Repeat("a/", 1<<20) + `a"}]`}, "more than 4096 bytes"},
		{huggingFace, pageServer{page: `[{"type":"file","path":"a","oid":"` + strings.Repeat("a", 1000) + `"}]`}, "checksum"},
		{huggingFace, pageServer{page: `[{"type":"file","path":"a","size":-1}]`}, "negative size"},
		{modelScope, pageServer{page: inTree(strings.Repeat("{},", 1<<20) + "{}")}, "more than 200000 items"},
		{modelScope, pageServer{page: inTree(`{"Path":"a"},{"Path":"a"}`)}, "twice"},
	} {
		if _, err := listPages(t, tc.hub, tc.server); err == nil || !strings.Contains(err.Error(), tc.want) || len(err.Error()) > 600 {
			t.Errorf("%s: %.700v, want %q", tc.hub.name, err, tc.want)
		}
	}
}

func FuzzListing(f *testing.F) {
	f.Add(`[{"type":"file","path":"a/b","size":1,"oid":"0","lfs":{"oid":"1","size":2}}]`)
	f.Add(inTree(`{"Path":"a","Type":"tree"},{"Path":"a/b","Size":1,"Sha256":"0"}`))
	f.Fuzz(func(t *testing.T, page string) {
		for _, h := range []hub{huggingFace, modelScope} {
			files, _ := listPages(t, h, pageServer{page: page})
			for _, file := range files {
				if model.CheckPath(file.Path) != nil || file.Size < 0 || len(file.Checksum)+len(file.Revision) > 512 {
					t.Errorf("%s lists %+v", h.name, file)
				}
			}
		}
	})
}
