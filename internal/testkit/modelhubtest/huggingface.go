package modelhubtest

import (
	"crypto/sha1"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// serveHuggingFace answers the requests with which huggingface_hub, @huggingface/hub and llama.cpp download a model:
//
//	/api/whoami-v2
//	/api/models/OWNER/NAME
//	/api/models/OWNER/NAME/refs
//	/api/models/MODEL/revision/REVISION
//	/api/models/MODEL/tree/REVISION[/FOLDER]
//	/api/models/MODEL/paths-info/REVISION
//	/MODEL/resolve/REVISION/FILE
func (s *Server) serveHuggingFace(w *faults.Writer, r *http.Request) {
	at := strings.TrimPrefix(r.URL.EscapedPath(), "/")
	if cached, ok := strings.CutPrefix(at, "api/resolve-cache/models/"); ok {
		s.resolveCache(w, r, cached)
		return
	}
	if at == "api/whoami-v2" {
		whoAmI(w, r)
		return
	}
	verbs := map[string]func(*faults.Writer, *http.Request, request){"resolve": s.resolve}
	at, ok := strings.CutPrefix(at, "api/models/")
	if ok {
		verbs = map[string]func(*faults.Writer, *http.Request, request){
			"revision": s.modelInfo, "tree": s.modelTree, "refs": modelRefs, "paths-info": s.pathsInfo,
		}
		delete(verbs, s.cfg.Habits.LacksRoute)
		switch slashes := strings.Count(at, "/"); {
		case slashes == 1:
			at += "/revision/main"
		case slashes == 2 && strings.HasSuffix(at, "/refs"):
			at += "/main"
		}
	}
	for verb, handler := range verbs {
		model, rest, ok := strings.Cut(at, "/"+verb+"/")
		if !ok || strings.Count(model, "/") > 1 {
			continue
		}
		revision, file, _ := strings.Cut(rest, "/")
		req := request{model: unescape(model), revision: unescape(revision), file: unescape(file)}
		files, commit, access, known, found := s.find(r, req.model, req.revision)
		req.files, req.commit, req.mayRead = files, commit, access != Refused && (access != Gated || authorized(r))
		switch {
		case r.Header.Get("Authorization") != "" && !authorized(r):
			refuseHF(w, http.StatusUnauthorized, "", "Invalid credentials in Authorization header")
		case !known && !authorized(r):
			refuseHF(w, http.StatusUnauthorized, "RepoNotFound", "Invalid username or password.")
		case !known:
			refuseHF(w, http.StatusNotFound, "RepoNotFound", "Repository not found")
		case !found:
			refuseHF(w, http.StatusNotFound, "RevisionNotFound", "Invalid rev id: "+req.revision)
		case verb == "resolve" && access == Gated && !authorized(r):
			refuseHF(w, http.StatusUnauthorized, "GatedRepo", "Access to model "+req.model+" is restricted. You must have access to it and be authenticated to access it. Please log in.")
		case verb == "resolve" && access == Refused:
			refuseHF(w, http.StatusForbidden, "GatedRepo", "Access to model "+req.model+" is restricted and you are not in the authorized list.")
		default:
			handler(w, r, req)
		}
		return
	}
	refuseHF(w, http.StatusNotFound, "", "Sorry, we can't find the page you are looking for.")
}

// request is a parsed request.
type request struct {
	model, revision, file string
	commit                string
	files                 snapshot
	mayRead               bool
}

func unescape(part string) string {
	text, err := url.PathUnescape(part)
	if err != nil {
		return ""
	}
	return text
}

func refuseHF(w http.ResponseWriter, status int, code, message string) {
	if code != "" {
		w.Header().Set("X-Error-Code", code)
	}
	w.Header().Set("X-Error-Message", message)
	answerJSON(w, status, map[string]string{"error": message})
}

func answerJSON(w http.ResponseWriter, status int, answer any) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(answer) // it fails only if the client has hung up
}

func whoAmI(w http.ResponseWriter, r *http.Request) {
	if !authorized(r) {
		refuseHF(w, http.StatusUnauthorized, "", "Invalid credentials in Authorization header")
		return
	}
	token := map[string]string{"displayName": "test", "role": "read"}
	answerJSON(w, http.StatusOK, map[string]any{"type": "user", "name": "test", "orgs": []any{}, "auth": map[string]any{"accessToken": token}})
}

// modelRefs lists only the default branch.
func modelRefs(w *faults.Writer, _ *http.Request, req request) {
	branch := map[string]string{"name": "main", "ref": "refs/heads/main", "targetCommit": req.commit}
	answerJSON(w, http.StatusOK, map[string]any{"branches": []any{branch}, "tags": []any{}, "converts": []any{}})
}

func (s *Server) modelInfo(w *faults.Writer, r *http.Request, req request) {
	if s.cfg.Habits.RefusesExpand && r.URL.Query().Has("expand") {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if named := s.cfg.Habits.NamedCommit; named != "" {
		req.commit = named
	}
	answer := map[string]any{"_id": "621ffdc036468d709f17434d", "id": req.model, "sha": req.commit}
	if !r.URL.Query().Has("expand") {
		siblings := []map[string]string{}
		for _, p := range slices.Sorted(maps.Keys(req.files)) {
			siblings = append(siblings, map[string]string{"rfilename": p})
		}
		answer["siblings"] = siblings
	}
	answerJSON(w, http.StatusOK, answer)
}

func (s *Server) modelTree(w *faults.Writer, r *http.Request, req request) {
	var entries []map[string]any
	for _, p := range withFolders(req.files) {
		if req.file != "" && !strings.HasPrefix(p, req.file+"/") {
			continue
		}
		e, isFile := req.files[p]
		if !isFile {
			entries = append(entries, map[string]any{"type": "directory", "oid": gitHash(req.commit, "tree", []byte(p)), "size": 0, "path": p})
			continue
		}
		if s.cfg.Habits.MasksHashes && !req.mayRead {
			e.sha256 = strings.Repeat("*", len(e.sha256))
		}
		if !s.cfg.Habits.NotRecursive || !strings.Contains(p, "/") {
			entries = append(entries, s.treeEntry(req.commit, p, e))
		}
	}
	if req.file != "" && entries == nil {
		refuseHF(w, http.StatusNotFound, "EntryNotFound", "Entry not found")
		return
	}
	q := r.URL.Query()
	from, _ := strconv.Atoi(q.Get("cursor"))
	to := min(from+s.cfg.Page, len(entries))
	if to < len(entries) {
		q.Set("cursor", strconv.Itoa(to))
		w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?%s>; rel="next"`, r.Host, r.URL.EscapedPath(), q.Encode()))
	}
	answerJSON(w, http.StatusOK, append([]map[string]any{}, entries[min(from, to):to]...))
}

// pathsInfo describes the files that a form names. Olah asks for it before each download.
func (s *Server) pathsInfo(w *faults.Writer, r *http.Request, req request) {
	_ = r.ParseForm() // a wrong form names no files
	entries := []map[string]any{}
	for _, p := range r.Form["paths"] {
		if e, ok := req.files[p]; ok {
			entries = append(entries, s.treeEntry(req.commit, p, e))
		}
	}
	answerJSON(w, http.StatusOK, entries)
}

// withFolders returns the paths of all files and their folders.
func withFolders(files snapshot) []string {
	all := map[string]bool{}
	for p := range files {
		for ; p != "."; p = path.Dir(p) {
			all[p] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// gitHash returns the hash of an object in git, in the format of commit.
func gitHash(commit, kind string, content []byte) string {
	object := append(fmt.Appendf(nil, "%s %d\x00", kind, len(content)), content...)
	if len(commit) == 64 {
		return hexSHA256(object)
	}
	sum := sha1.Sum(object)
	return hex.EncodeToString(sum[:])
}

func (s *Server) resolve(w *faults.Writer, r *http.Request, req request) {
	w.Header().Set("X-Repo-Commit", req.commit)
	e, ok := req.files[req.file]
	switch {
	case !ok:
		refuseHF(w, http.StatusNotFound, "EntryNotFound", "Entry not found")
	case s.cfg.Habits.ETag != nil:
		s.sendDirectly(w, r, req, e)
	case isLarge(req.file):
		w.Header().Set("X-Linked-Size", strconv.FormatInt(e.size, 10))
		if s.cfg.Habits.XetV2 {
			w.Header().Set("X-Linked-Etag", `"`+e.xetHash()+`"`)
			w.Header().Set("X-Xet-Hash", e.xetHash())
		} else {
			w.Header().Set("X-Linked-Etag", `"`+e.sha256+`"`)
		}
		// As for Xet files, a URL that was requested with a range is signed for that range.
		only := "&range=" + url.QueryEscape(r.Header.Get("Range"))
		http.Redirect(w, r, s.storageURL(req.model, req.commit, req.file)+only, http.StatusFound)
	default:
		parts := strings.Split(req.file, "/")
		for i := range parts {
			parts[i] = url.PathEscape(parts[i])
		}
		w.Header().Set("Location", "/api/resolve-cache/models/"+req.model+"/"+req.commit+"/"+strings.Join(parts, "/")+"?etag=%22"+gitHash(req.commit, "blob", e.content)+"%22")
		w.WriteHeader(http.StatusTemporaryRedirect)
	}
}

// resolveCache sends a small file.
func (s *Server) resolveCache(w *faults.Writer, r *http.Request, at string) {
	s.mu.Lock()
	var e entry
	name := ""
	for model, m := range s.models {
		rest, ok := strings.CutPrefix(at, model+"/")
		commit, file, _ := strings.Cut(rest, "/")
		if files := m.commits[commit]; ok && files != nil {
			name = unescape(file)
			e = files[name]
			w.Header().Set("X-Repo-Commit", commit)
		}
	}
	s.mu.Unlock()
	if name == "" {
		refuseHF(w, http.StatusNotFound, "RevisionNotFound", "Invalid rev id")
		return
	}
	s.sendFile(w, r, name, e, `"`+gitHash(w.Header().Get("X-Repo-Commit"), "blob", e.content)+`"`)
}
