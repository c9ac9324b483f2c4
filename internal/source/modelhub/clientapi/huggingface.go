package clientapi

import (
	"encoding/json/v2"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// These answers have the fields and headers that huggingface_hub reads (hf_api.py, file_download.py).

// large describes a file that git has only a pointer to. Its hash has one name in a tree, and another in a model's info.
type large struct {
	ID          string `json:"oid"`
	SHA256      string `json:"sha256"`
	Size        int64  `json:"size"`
	PointerSize int    `json:"pointerSize"`
}

// large returns nil for any other entry.
func (m *Model) large(name string) *large {
	f := m.Files[name]
	if f.SHA256 == "" {
		return nil
	}
	return &large{f.SHA256, f.SHA256, f.Size, len(f.Pointer())}
}

func answerInfo(w http.ResponseWriter, q request) {
	type sibling struct {
		Name string `json:"rfilename"`
		Size int64  `json:"size"`
		ID   string `json:"blobId"`
		LFS  *large `json:"lfs,omitempty"`
	}
	files := func(yield func(clientcache.File) bool) {
		for _, f := range q.Entries {
			if !f.IsDir && !yield(f) {
				return
			}
		}
	}
	describe := func(f clientcache.File) sibling { return sibling{f.Path, f.Size, q.id(f.Path), q.large(f.Path)} }
	writeJSON(w, http.StatusOK, struct {
		ID       string            `json:"id"`
		ModelID  string            `json:"modelId"`
		Commit   string            `json:"sha"`
		Task     string            `json:"pipeline_tag,omitempty"`
		Library  string            `json:"library_name,omitempty"`
		Tags     []string          `json:"tags"`
		Siblings streamed[sibling] `json:"siblings"`
	}{q.Model.Name, q.Model.Name, q.Commit, q.Card["pipeline_tag"], q.Card["library_name"], []string{}, streamed[sibling]{files, describe}})
}

func answerTree(w http.ResponseWriter, q request) {
	recursive, _ := strconv.ParseBool(q.URL.Query().Get("recursive"))
	writeEntries(w, q.Model, q.below(q.Path, recursive))
}

// answerPaths reads a form, or JSON from clients in other languages. It leaves out unknown paths.
func answerPaths(w http.ResponseWriter, q request) {
	const maxBody = 1 << 20
	var asked struct {
		Paths []string `json:"paths"`
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxBody))
	switch {
	case err != nil:
	case strings.HasPrefix(q.Header.Get("Content-Type"), "application/json"):
		err = json.Unmarshal(body, &asked)
	default:
		var form url.Values
		form, err = url.ParseQuery(string(body))
		asked.Paths = form["paths"]
	}
	if err != nil {
		WriteError(w, http.StatusBadRequest, fmt.Sprintf("send a list of paths of at most 1 MiB: %.200v", err))
		return
	}
	var found []clientcache.File
	for _, name := range asked.Paths {
		if entry, ok := q.Find(strings.Trim(name, "/")); ok {
			found = append(found, entry)
		}
	}
	writeEntries(w, q.Model, slices.Values(found))
}

func writeEntries(w http.ResponseWriter, m *Model, files iter.Seq[clientcache.File]) {
	type entry struct {
		Type string `json:"type"`
		ID   string `json:"oid"`
		Size int64  `json:"size"`
		Path string `json:"path"`
		LFS  *large `json:"lfs,omitempty"`
	}
	writeJSON(w, http.StatusOK, streamed[entry]{files, func(f clientcache.File) entry {
		if f.IsDir {
			return entry{Type: "directory", ID: m.id(f.Path), Path: f.Path}
		}
		return entry{"file", m.id(f.Path), f.Size, f.Path, m.large(f.Path)}
	}})
}

// answerRefs calls tags branches too, because a Model does not tell them apart.
func answerRefs(w http.ResponseWriter, q request) {
	type ref struct {
		Name   string `json:"name"`
		Ref    string `json:"ref"`
		Commit string `json:"targetCommit"`
	}
	refs := map[string][]ref{"branches": {}, "tags": {}, "converts": {}, "pullRequests": {}}
	for _, name := range q.Refs {
		if !strings.HasPrefix(q.Commit, name) && !strings.HasPrefix(name, "refs/") {
			refs["branches"] = append(refs["branches"], ref{name, "refs/heads/" + name, q.Commit})
		}
	}
	writeJSON(w, http.StatusOK, refs)
}
