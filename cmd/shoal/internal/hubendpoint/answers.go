package hubendpoint

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/hubcache"
)

// These answers have the fields and headers that huggingface_hub reads (hf_api.py, file_download.py).

// largeFile is the size from which a download is worth a warning.
const largeFile = 16 << 20

func (e *Endpoint) answerFile(w http.ResponseWriter, q request) {
	entry, found := q.find(q.file)
	if !found || entry.IsDir {
		refuseEntry(w, q)
		return
	}
	f, err := os.Open(filepath.Join(q.folder, filepath.FromSlash(entry.Path)))
	if err != nil {
		writeError(w, http.StatusInternalServerError, err.Error())
		return
	}
	defer f.Close()
	if q.Method == http.MethodGet && entry.Size >= largeFile && q.Header.Get("Range") == "" {
		e.log.Warn("a client copies a mounted file: remove its cache_dir or local_dir, and spell the model as in the annotation",
			"model", q.name, "file", entry.Path, "bytes", entry.Size)
	}
	w.Header().Set("X-Repo-Commit", q.commit)
	w.Header().Set("ETag", strconv.Quote(cmp.Or(q.listing.Files[entry.Path].SHA256, q.id(entry.Path))))
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, q.Request, "", time.Time{}, f)
}

// refuseEntry names no commit. With one, the client would try to note the absence in the read-only cache.
func refuseEntry(w http.ResponseWriter, q request) {
	refuse(w, "EntryNotFound", fmt.Sprintf("%s has no %.200q in this Pod. If the repository has it, "+
		"the annotation shoal.dev/use has left it out: see the Pod's Events", q.name, q.file))
}

func refuse(w http.ResponseWriter, code, message string) {
	w.Header().Set("X-Error-Code", code)
	writeError(w, http.StatusNotFound, message)
}

// writeError also puts the message into a header, because most failed requests are of the kind HEAD.
func writeError(w http.ResponseWriter, status int, message string) {
	message = "Shoal: " + message
	w.Header().Set("X-Error-Message", strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, message))
	writeJSON(w, status, map[string]string{"error": message})
}

func writeJSON[T any](w http.ResponseWriter, status int, value T) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.MarshalWrite(w, value, jsontext.AllowInvalidUTF8(true), json.Deterministic(true)) // it fails only if the client has gone
}

// streamed is a JSON array that is made while it is sent. Eight whole lists of 20,000 files would exceed the
// sidecar's memory.
type streamed[T any] struct {
	files    iter.Seq[hubcache.File]
	describe func(hubcache.File) T
}

// MarshalJSONTo implements json.MarshalerTo.
func (s streamed[T]) MarshalJSONTo(to *jsontext.Encoder) error {
	if err := to.WriteToken(jsontext.BeginArray); err != nil {
		return err
	}
	for f := range s.files {
		if err := json.MarshalEncode(to, s.describe(f)); err != nil {
			return err
		}
	}
	return to.WriteToken(jsontext.EndArray)
}

// large describes a file that git has only a pointer to. Its hash has one name in a tree, and another in a model's info.
type large struct {
	ID          string `json:"oid"`
	SHA256      string `json:"sha256"`
	Size        int64  `json:"size"`
	PointerSize int    `json:"pointerSize"`
}

// large returns nil for any other entry.
func (m *model) large(name string) *large {
	f := m.listing.Files[name]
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
	files := func(yield func(hubcache.File) bool) {
		for _, f := range q.entries {
			if !f.IsDir && !yield(f) {
				return
			}
		}
	}
	describe := func(f hubcache.File) sibling { return sibling{f.Path, f.Size, q.id(f.Path), q.large(f.Path)} }
	writeJSON(w, http.StatusOK, struct {
		ID       string            `json:"id"`
		ModelID  string            `json:"modelId"`
		Commit   string            `json:"sha"`
		Task     string            `json:"pipeline_tag,omitempty"`
		Library  string            `json:"library_name,omitempty"`
		Tags     []string          `json:"tags"`
		Siblings streamed[sibling] `json:"siblings"`
	}{q.name, q.name, q.commit, q.card["pipeline_tag"], q.card["library_name"], []string{}, streamed[sibling]{files, describe}})
}

func answerTree(w http.ResponseWriter, q request) {
	if folder, _ := q.find(q.file); q.file != "" && !folder.IsDir {
		refuseEntry(w, q)
		return
	}
	recursive, _ := strconv.ParseBool(q.URL.Query().Get("recursive"))
	writeEntries(w, q.model, q.below(q.file, recursive))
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
		writeError(w, http.StatusBadRequest, fmt.Sprintf("send a list of paths of at most 1 MiB: %.200v", err))
		return
	}
	var found []hubcache.File
	for _, name := range asked.Paths {
		if entry, ok := q.find(strings.Trim(name, "/")); ok {
			found = append(found, entry)
		}
	}
	writeEntries(w, q.model, slices.Values(found))
}

func writeEntries(w http.ResponseWriter, m *model, files iter.Seq[hubcache.File]) {
	type entry struct {
		Type string `json:"type"`
		ID   string `json:"oid"`
		Size int64  `json:"size"`
		Path string `json:"path"`
		LFS  *large `json:"lfs,omitempty"`
	}
	writeJSON(w, http.StatusOK, streamed[entry]{files, func(f hubcache.File) entry {
		if f.IsDir {
			return entry{Type: "directory", ID: m.id(f.Path), Path: f.Path}
		}
		return entry{"file", m.id(f.Path), f.Size, f.Path, m.large(f.Path)}
	}})
}

// answerRefs calls tags branches too, because the mount does not tell them apart.
func answerRefs(w http.ResponseWriter, q request) {
	type ref struct {
		Name   string `json:"name"`
		Ref    string `json:"ref"`
		Commit string `json:"targetCommit"`
	}
	refs := map[string][]ref{"branches": {}, "tags": {}, "converts": {}, "pullRequests": {}}
	for _, name := range q.refs {
		if !strings.HasPrefix(q.commit, name) && !strings.HasPrefix(name, "refs/") {
			refs["branches"] = append(refs["branches"], ref{name, "refs/heads/" + name, q.commit})
		}
	}
	writeJSON(w, http.StatusOK, refs)
}
