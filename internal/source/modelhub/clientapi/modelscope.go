package clientapi

import (
	"net/http"
	"path"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// These answers have the fields that ModelScope's client reads (modelscope_hub: _legacy_api.py, _openapi.py, api.py).

func writeData[T any](w http.ResponseWriter, data T) {
	writeJSON(w, http.StatusOK, struct {
		Code    int
		Success bool
		Data    T
	}{http.StatusOK, true, data})
}

// answerOwner describes a model. The client decides by its owner whether it may run the model's code.
func answerOwner(w http.ResponseWriter, q request) {
	owner, name, _ := strings.Cut(q.Model.Name, "/")
	writeData(w, map[string]string{"Owner": owner, "Path": owner, "Name": name})
}

// answerRevisions calls tags branches too. With tags, a client that names no revision would choose among them by date.
func answerRevisions(w http.ResponseWriter, q request) {
	type revision struct {
		Revision  string
		CreatedAt int64
	}
	all := map[string][]revision{"Branches": {}, "Tags": {}}
	for _, name := range q.Refs {
		all["Branches"] = append(all["Branches"], revision{Revision: name})
	}
	writeData(w, map[string]map[string][]revision{"RevisionMap": all})
}

func answerFiles(w http.ResponseWriter, q request) {
	type entry struct {
		Name, Path, Type, Revision, Sha256 string
		Size                               int64
	}
	type committer struct {
		ID string `json:"Id"`
	}
	recursive, _ := strconv.ParseBool(q.URL.Query().Get("Recursive"))
	describe := func(f clientcache.File) entry {
		kind := "blob"
		if f.IsDir {
			kind = "tree"
		}
		return entry{path.Base(f.Path), f.Path, kind, q.Commit, q.Files[f.Path].SHA256, f.Size}
	}
	writeData(w, struct {
		Files           streamed[entry]
		LatestCommitter committer
	}{streamed[entry]{q.below(q.Path, recursive), describe}, committer{q.Commit}})
}
