package modelhub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
)

var modelScope = hub{
	name: "ModelScope", scheme: "modelscope://", endpoint: "https://modelscope.cn", branch: "master",
	tokenEnv: "MODELSCOPE_API_TOKEN", endpointEnv: "MODELSCOPE_ENDPOINT",
	sites:       map[string]string{"modelscope.cn": "https://modelscope.cn", "modelscope.ai": "https://modelscope.ai"},
	storedLogin: modelScopeLogin, loginCommand: "modelscope login",
	prepare: addRegion,
	list:    listModelScope,
	fileURL: func(model, commit, path string) string {
		return "/api/v1/models/" + model + "/repo?" + url.Values{"Revision": {commit}, "FilePath": {path}}.Encode()
	},
	authorize: func(header http.Header, token string) { // some services of ModelScope read the first header, others the second
		header.Set("Authorization", "Bearer "+token)
		header.Set("Cookie", "m_session_id="+token)
	},
}

// addRegion asks for storage inside the Alibaba Cloud region that the variables of ModelScope's
// client name (modelscope_hub, _download.py). The region is not guessed, because such storage cannot
// be reached from elsewhere.
func addRegion(header http.Header) {
	region := cmp.Or(os.Getenv("MODELSCOPE_DOWNLOAD_INTRA_CLOUD_REGION"), os.Getenv("INTRA_CLOUD_ACCELERATION_REGION"))
	if region = strings.TrimSpace(region); region != "" {
		header.Set("X-Aliyun-Region-Id", region)
	}
}

// maxEntries is the number of files after which ModelScope silently truncates a list (modelscope_hub, constants.py).
const maxEntries = 3000

// tree is a list of files and folders.
type tree struct {
	Files []struct {
		Path, Type, Sha256 string
		Size               int64
		IsLFS              bool
		Revision           string // the last commit that changed the file
	}
	// LatestCommitter describes the listed commit. Its ID is sometimes empty.
	LatestCommitter struct{ ID, ShortID string }
}

func listModelScope(ctx context.Context, s *Source, l *listing) (commit string, err error) {
	all, err := s.listFolder(ctx, s.cfg.Revision, "", true)
	if err != nil {
		return "", err
	}
	commit = all.commit(s.cfg.Revision)
	if len(all.Files) < maxEntries {
		return commit, all.addTo(l)
	}
	for folders := []string{""}; len(folders) > 0; {
		below, err := s.listTruncated(ctx, commit, folders[0], l)
		if err != nil {
			return "", err
		}
		folders = append(folders[1:], below...)
	}
	return commit, nil
}

func (t tree) addTo(l *listing) error {
	for _, e := range t.Files {
		f := file{path: e.Path, size: e.Size, inGit: !e.IsLFS && e.Size <= maxKept} // a mirror may omit IsLFS
		if e.Sha256 != "" {
			f.checksum = "sha256:" + strings.ToLower(e.Sha256)
		}
		if err := l.addEntry(f, e.Type != "tree"); err != nil {
			return err
		}
	}
	return nil
}

// commit returns the commit that was listed for revision. ModelScope may report only the abbreviated hash. The full
// hash can still be found if the commit has changed one of the files.
func (t tree) commit(revision string) string {
	latest := t.LatestCommitter
	switch {
	case isCommit(revision):
		return revision
	case isCommit(latest.ID):
		return latest.ID
	case latest.ShortID == "" || len(latest.ShortID) > 64: // no hash is longer
		return revision // if the branch moves, the checksums of changed files differ
	}
	for _, e := range t.Files {
		if isCommit(e.Revision) && strings.HasPrefix(e.Revision, latest.ShortID) {
			return e.Revision
		}
	}
	return latest.ShortID // this commit has only deleted files
}

// listTruncated adds a folder with all its subfolders to l. If the recursive listing is truncated, it adds only the
// folder's own files, and returns the subfolders.
func (s *Source) listTruncated(ctx context.Context, commit, folder string, l *listing) (below []string, err error) {
	all, err := s.listFolder(ctx, commit, folder, true)
	if err != nil {
		return nil, err
	}
	if len(all.Files) < maxEntries {
		return nil, all.addTo(l)
	}
	level, err := s.listFolder(ctx, commit, folder, false)
	if err != nil {
		return nil, err
	}
	if len(level.Files) >= maxEntries {
		return nil, fmt.Errorf("%s: ModelScope lists only the first %d files of the folder %q: clone the model with git, and push the clone", s, maxEntries, "/"+folder)
	}
	for _, e := range level.Files {
		if e.Type != "tree" {
			continue
		}
		if err := l.addPage(e.Path); err != nil {
			return nil, err
		}
		below = append(below, e.Path)
	}
	return below, level.addTo(l)
}

func (s *Source) listFolder(ctx context.Context, revision, folder string, recursive bool) (tree, error) {
	query := url.Values{"Revision": {revision}, "Recursive": {"False"}}
	if recursive {
		query.Set("Recursive", "True")
	}
	if folder != "" {
		query.Set("Root", folder)
	}
	var found tree
	_, err := s.getJSON(ctx, "/api/v1/models/"+s.cfg.Model+"/repo/files?"+query.Encode(), revision, func(raw []byte) error {
		answer := struct {
			Code    int
			Message string
			Success bool
			Data    *tree
		}{Data: &found}
		if err := stream.UnmarshalJSON(raw, &answer, maxPageItems); err != nil {
			return err
		}
		switch {
		case answer.Code == 0:
			return errors.New("it has no code")
		case !answer.Success: // although the HTTP status is 200
			return &refusal{status: answer.Code, host: s.root.Host, message: remote.Excerpt(answer.Message)}
		case found.Files == nil && found.LatestCommitter.ID+found.LatestCommitter.ShortID == "":
			// This is the answer for an unknown revision (neutree-ai/neutree, pull 555).
			return &refusal{status: http.StatusOK, host: s.root.Host, lacksRevision: true}
		}
		return nil
	})
	return found, err
}
