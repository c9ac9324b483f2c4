package modelhub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/stream"
)

const huggingFaceEndpoint = "https://huggingface.co"

var huggingFace = hub{
	name: "Hugging Face", scheme: "hf://", endpoint: huggingFaceEndpoint, branch: "main",
	tokenEnv: "HF_TOKEN", endpointEnv: "HF_ENDPOINT", profileEnv: profileVariable,
	sites:       map[string]string{"huggingface.co": huggingFaceEndpoint, "hf.co": huggingFaceEndpoint},
	window:      5 * time.Minute, // huggingface/hub-docs/docs/hub/rate-limits.md
	storedLogin: huggingFaceLogin, loginCommand: "hf auth login",
	list: listHuggingFace,
	fileURL: func(model, commit, path string) string {
		parts := strings.Split(path, "/")
		for i := range parts {
			parts[i] = escape(parts[i])
		}
		return "/" + model + "/resolve/" + commit + "/" + strings.Join(parts, "/")
	},
	authorize: func(header http.Header, token string) { header.Set("Authorization", "Bearer "+token) },
}

// escape encodes text as a URL path segment. All characters that could have a meaning for a server are escaped.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// modelInfo describes a revision.
type modelInfo struct {
	ID, SHA string
	// Siblings is decoded only if it is needed.
	Siblings json.RawMessage
}

// revisionID matches what huggingface_hub takes for a commit (file_download.py, _validate_commit_hash).
var revisionID = regexp.MustCompile(`^[\w-]{1,128}$`)

// listHuggingFace sends the requests of huggingface_hub's snapshot_download, because other servers
// answer only those. Version 2.10 asks for the tree, and for the revision unless that is a commit.
// Version 0.36 asks only for the revision, and takes its siblings.
func listHuggingFace(ctx context.Context, s *Source, l *listing) (commit string, _ error) {
	info, infoErr := s.getInfo(ctx)
	if infoErr != nil {
		if !isCommit(s.cfg.Revision) || !mayLackRoute(infoErr) {
			return "", infoErr
		}
		info.SHA = s.cfg.Revision
	} else if info.SHA == l.known {
		return info.SHA, nil
	}
	isOriginal := s.cfg.Endpoint == huggingFaceEndpoint
	t := treeListing{listing: l, isEmpty: map[string]bool{}, evidence: evidence{marksLarge: isOriginal, usesGit: isOriginal}}
	err := t.addPages(ctx, info.SHA)
	switch lacksTree := l.all == 0 && (err == nil || mayLackRoute(err)); {
	case lacksTree:
		siblings := info.paths()
		if len(siblings) == 0 && err != nil {
			return "", cmp.Or(infoErr, err)
		}
		err = t.addSiblings(siblings)
	case err == nil:
		err = t.addSiblings(t.missingOf(info))
	}
	if err != nil {
		return "", err
	}
	if t.isMasked && l.isWhole { // each file would be asked for, and refused
		gated := &refusal{host: s.root.Host, status: http.StatusForbidden, code: "GatedRepo"}
		return "", s.errorsOf(http.MethodGet, s.root).Explain("", 1, gated)
	}
	return info.SHA, s.identifyFiles(ctx, l, info.SHA, t.evidence)
}

// getInfo asks which commit the revision names. The parameter expand would shorten the answer, but
// Artifactory refuses it (huggingface_hub, issue 2974). So it is only for an answer that is too long.
func (s *Source) getInfo(ctx context.Context) (info modelInfo, _ error) {
	at := "/api/models/" + s.cfg.Model + "/revision/" + escape(s.cfg.Revision)
	decode := func(raw []byte) error {
		info = modelInfo{}
		if err := json.Unmarshal(raw, &info); err != nil || revisionID.MatchString(info.SHA) {
			return err
		}
		return errors.New("it names no commit")
	}
	answer, err := s.getJSON(ctx, at, s.cfg.Revision, decode)
	if _, isTooLong := errors.AsType[*http.MaxBytesError](err); isTooLong {
		answer, err = s.getJSON(ctx, at+"?expand=sha", s.cfg.Revision, decode)
	}
	if err != nil {
		return modelInfo{}, err
	}
	if modelName.MatchString(info.ID) && strings.Contains(answer.from.Path, "/api/models/"+info.ID+"/revision/") {
		s.mu.Lock()
		s.renamed = info.ID // an old name would cost a redirect for each file
		s.mu.Unlock()
	}
	return info, nil
}

// maxSiblings is the length of a list of siblings that may be cut off (huggingface_hub 0.36, _snapshot_download.py).
const maxSiblings = 50_000

// paths returns the files of the revision, or none if the answer may not have all.
func (info modelInfo) paths() (paths []string) {
	var siblings []struct{ RFilename string }
	if stream.UnmarshalJSON(info.Siblings, &siblings, maxPageItems) != nil || len(siblings) > maxSiblings {
		return nil
	}
	for _, s := range siblings {
		paths = append(paths, s.RFilename)
	}
	return paths
}

// treeEntry is a file or folder in a tree.
type treeEntry struct {
	Type, Path, OID, XetHash string
	Size                     int64
	LFS                      *struct {
		OID  string
		Size int64
	}
}

// file returns what the entry says for certain. A gated model has asterisks for its hashes.
func (e treeEntry) file() file {
	f := file{path: e.Path, size: e.Size, oid: cleanID(e.OID), inGit: e.LFS == nil && e.XetHash == ""}
	sum := ""
	if e.LFS != nil {
		f.size, sum = e.LFS.Size, cleanID(e.LFS.OID)
	}
	f.hasSize = f.size > 0
	if xet := cleanID(e.XetHash); isHex(xet, sha256Digits) {
		f.xetHash = xet
	}
	switch {
	case isHex(sum, sha256Digits):
		f.checksum = "sha256:" + sum
	case f.xetHash != "": // "Xet V2" has no sha256 (huggingface_hub, _commit_api.py)
		f.checksum = "xet:" + f.xetHash
	case e.XetHash != "":
		f.oid = "" // it is the hash of a pointer whose format is not published
	case f.inGit && f.size == 0 && isEmptyBlob(f.oid):
		f.checksum, f.hasSize = "git-blob:"+f.oid, true
	}
	return f
}

// treeListing is a listing of Hugging Face's API.
type treeListing struct {
	*listing
	evidence
	// isEmpty says for each folder at the top whether the tree lacks entries in it.
	isEmpty map[string]bool
	// isMasked means that the hub hides the hashes, because the model is gated.
	isMasked bool
}

func (t *treeListing) addPages(ctx context.Context, commit string) error {
	s := t.source
	for query := "recursive=true&expand=false"; query != ""; {
		if err := t.addPage(query); err != nil {
			return err
		}
		var page []treeEntry
		decode := func(raw []byte) error { return stream.UnmarshalJSON(raw, &page, maxPageItems) }
		answer, err := s.getJSON(ctx, "/api/models/"+s.cfg.Model+"/tree/"+commit+"?"+query, commit, decode)
		if err != nil {
			return err
		}
		for _, e := range page {
			if err := t.addTreeEntry(e); err != nil {
				return err
			}
		}
		query = nextPage(answer.header)
	}
	return nil
}

func (t *treeListing) addTreeEntry(e treeEntry) error {
	f, isFile := e.file(), e.Type == "file"
	if top, _, isBelow := strings.Cut(e.Path, "/"); isBelow {
		t.isEmpty[top] = false
	} else if _, known := t.isEmpty[top]; !known && !isFile {
		t.isEmpty[top] = true
	}
	if isFile {
		t.offerSample(f)
		t.marksLarge = t.marksLarge || !f.inGit
		t.usesGit = t.usesGit || provesGit(f)
		t.isMasked = t.isMasked || e.LFS != nil && strings.HasPrefix(e.LFS.OID, "*")
	}
	return t.addEntry(f, isFile)
}

// provesGit reports whether the entry of a large file shows that its oid is from git.
func provesGit(f file) bool {
	if sum, ok := strings.CutPrefix(f.checksum, "sha256:"); ok {
		return f.oid == clientcache.PointerHash(f.oid, sum, f.size)
	}
	return strings.HasPrefix(f.checksum, "xet:") // only Hugging Face lists these
}

// missingOf returns the files in the folders that a server has not entered. Git has no empty folders.
func (t *treeListing) missingOf(info modelInfo) []string {
	if !slices.Contains(slices.Collect(maps.Values(t.isEmpty)), true) {
		return nil
	}
	return slices.DeleteFunc(info.paths(), func(path string) bool {
		top, _, _ := strings.Cut(path, "/")
		return !t.isEmpty[top]
	})
}

func (t *treeListing) addSiblings(paths []string) error {
	for _, path := range paths {
		if err := t.addTreeEntry(treeEntry{Type: "file", Path: path}); err != nil {
			return err
		}
	}
	return nil
}

var nextLink = regexp.MustCompile(`<([^>]*)>\s*;\s*rel="?next"?`)

// nextPage returns the query of the next page, or "". The rest of the link is ignored, because
// mirrors do not replace the address of the original hub in it.
func nextPage(header http.Header) string {
	found := nextLink.FindStringSubmatch(strings.Join(header.Values("Link"), ", "))
	if found == nil {
		return ""
	}
	link, err := url.Parse(found[1])
	if err != nil {
		return ""
	}
	return link.RawQuery
}
