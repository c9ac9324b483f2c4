package modelhubtest

import (
	"net/http"
	"path"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// maxEntries is the maximum length of a list of ModelScope. Longer lists are cut off without an error
// (modelscope_hub, constants.py).
const maxEntries = 3000

// serveModelScope answers the requests with which ModelScope's tools download a model:
//
//	/api/v1/models/MODEL
//	/api/v1/models/MODEL/revisions
//	/api/v1/models/MODEL/repo/files?Revision=&Root=&Recursive=
//	/api/v1/models/MODEL/repo?Revision=&FilePath=
func (s *Server) serveModelScope(w *faults.Writer, r *http.Request) {
	q := r.URL.Query()
	revision := q.Get("Revision")
	if revision == "" {
		revision = "master"
	}
	at := strings.TrimPrefix(r.URL.Path, "/api/v1/models/")
	model, isList := strings.CutSuffix(at, "/repo/files")
	model, isFile := strings.CutSuffix(model, "/repo")
	model = strings.TrimSuffix(model, "/revisions")
	files, commit, access, known, found := s.find(r, model, revision)
	token, _ := r.Cookie("m_session_id")
	switch {
	case model == at && !known:
		http.NotFound(w, r)
	case r.Header.Get("Authorization") != "" && (!authorized(r) || token == nil || token.Value != Token):
		refuseMS(w, http.StatusUnauthorized, 10010101001, "用户未登录")
	case !known:
		refuseMS(w, http.StatusNotFound, 10010205001, "模型不存在")
	case access == Refused || access == Gated && !authorized(r):
		refuseMS(w, http.StatusForbidden, 10010205003, "无权访问该模型")
	case !found && isList: // neutree-ai/neutree, pull 555
		nothing := map[string]any{"Files": nil, "LatestCommitter": nil}
		answerJSON(w, http.StatusOK, map[string]any{"Code": 200, "Message": "success", "Success": true, "Data": nothing})
	case !found:
		refuseMS(w, http.StatusNotFound, 10010205013, "revision not found")
	case isList:
		s.list(w, commit, files, strings.Trim(q.Get("Root"), "/"), strings.EqualFold(q.Get("Recursive"), "true"))
	case isFile:
		s.download(w, r, model, commit, files, q.Get("FilePath"))
	default: // it lists only the default branch
		revisions := map[string]any{"Branches": []any{map[string]any{"Revision": "master", "CreatedAt": 1}}, "Tags": []any{}}
		answerJSON(w, http.StatusOK, map[string]any{"Code": 200, "Success": true, "Data": map[string]any{"RevisionMap": revisions}})
	}
}

func refuseMS(w http.ResponseWriter, status, code int, message string) {
	answerJSON(w, status, map[string]any{"Code": code, "Message": message, "RequestId": "b8a2", "Success": false})
}

func (s *Server) list(w http.ResponseWriter, commit string, files snapshot, root string, recursive bool) {
	entries := []map[string]any{}
	for _, p := range withFolders(files) {
		below, ok := strings.CutPrefix(p, root+"/")
		if root == "" {
			below, ok = p, true
		}
		if !ok || !recursive && strings.Contains(below, "/") {
			continue
		}
		item := map[string]any{"Name": path.Base(p), "Path": p, "Revision": commit, "Type": "tree", "Size": 0, "Sha256": "", "IsLFS": false}
		if e, isFile := files[p]; isFile {
			item["Revision"], item["Type"], item["Size"] = e.changed, "blob", e.size
			item["Sha256"], item["IsLFS"] = e.sha256, isLarge(p)
		}
		if entries = append(entries, item); len(entries) == maxEntries {
			break
		}
	}
	answerJSON(w, http.StatusOK, map[string]any{
		"Code": 200, "Message": "success", "RequestId": "b8a2", "Success": true,
		"Data": map[string]any{"Files": entries, "IsVisual": 0, "LatestCommitter": map[string]string{"Id": "", "ShortId": commit[:8]}},
	})
}

func (s *Server) download(w *faults.Writer, r *http.Request, model, commit string, files snapshot, file string) {
	e, ok := files[file]
	switch {
	case !ok:
		refuseMS(w, http.StatusNotFound, 10010205014, "file not found")
	case isLarge(file):
		http.Redirect(w, r, s.storageURL(model, commit, file), http.StatusFound)
	default:
		w.ResponseWriter = &rangesAre200{w.ResponseWriter}
		s.sendFile(w, r, file, e, `"`+e.sha256+`"`)
	}
}

// rangesAre200 sends status 200 for ranges, as ModelScope does (modelscope_hub, issue 50).
type rangesAre200 struct{ http.ResponseWriter }

func (w *rangesAre200) WriteHeader(status int) {
	if status == http.StatusPartialContent {
		status = http.StatusOK
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *rangesAre200) Unwrap() http.ResponseWriter { return w.ResponseWriter }
