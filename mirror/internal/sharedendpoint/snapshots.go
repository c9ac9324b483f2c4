package sharedendpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// maxListings is how many lists and documents are read at once. Each can take tens of MiB.
const maxListings = 16

// snapshot is all files of a revision. It does not change.
type snapshot struct {
	*modelhub.Snapshot
	model clientapi.Model
}

func newSnapshot(name, revision string, listed *modelhub.Snapshot) *snapshot {
	m := clientapi.Model{Name: name, Commit: listed.Commit, Refs: []string{revision}, Files: map[string]clientcache.Listed{}}
	isFolder := map[string]bool{".": true, "/": true}
	for _, f := range listed.Files {
		m.Entries = append(m.Entries, clientcache.File{Path: f.Path, Size: f.Size})
		for dir := path.Dir(f.Path); !isFolder[dir]; dir = path.Dir(dir) {
			isFolder[dir], m.Entries = true, append(m.Entries, clientcache.File{Path: dir, IsDir: true})
		}
		switch kind, sum, _ := strings.Cut(f.Checksum, ":"); kind {
		case "git-blob":
			m.Files[f.Path] = clientcache.Listed{Size: f.Size, BlobID: sum}
		case "sha256":
			m.Files[f.Path] = clientcache.Listed{Size: f.Size, BlobID: clientcache.PointerHash(m.Commit, sum, f.Size), SHA256: sum}
		}
	}
	slices.SortFunc(m.Entries, func(a, b clientcache.File) int { return strings.Compare(a.Path, b.Path) })
	m.RefuseEntry = func(w http.ResponseWriter, path string) {
		w.Header().Set("X-Repo-Commit", listed.Commit) // the list is complete, so the client may remember this
		clientapi.WriteNotFound(w, "EntryNotFound", fmt.Sprintf("%s has no %.200q in the commit %s", name, path, listed.Commit))
	}
	return &snapshot{listed, m}
}

// memory returns about how many bytes s takes.
func (s *snapshot) memory() (sum int) {
	for _, entry := range s.model.Entries {
		sum += 320 + len(entry.Path)
	}
	return sum
}

func (s *snapshot) find(path string) (_ modelhub.Entry, found bool) {
	i, found := slices.BinarySearchFunc(s.Files, path, func(e modelhub.Entry, path string) int { return strings.Compare(e.Path, path) })
	if !found {
		return modelhub.Entry{}, false
	}
	return s.Files[i], true
}

// snapshotFor returns the files of the requested revision, if the caller may see them.
func (e *Endpoint) snapshotFor(q *request) (*snapshot, error) {
	revision := cmp.Or(q.Revision, q.source.branch)
	s, token, err := e.snapshots.decide(q, q.repository+revision, func(ctx context.Context, token string, last *snapshot) (*snapshot, error) {
		return e.list(ctx, q, q.reader(revision, token), last)
	})
	switch {
	case err == nil:
		q.needsToken = token != ""
		e.snapshots.alias(q.repository+revision, q.repository+s.Commit, token) // the client's next request names the commit
	case isOutage(err):
		if saved := e.savedSnapshot(q, revision); saved != nil {
			e.noteOutage(q, err)
			return saved, nil
		}
	}
	return s, err
}

// list asks the source for a revision.
func (e *Endpoint) list(ctx context.Context, q *request, r modelhub.Reader, last *snapshot) (*snapshot, error) {
	if err := e.listing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer e.listing.Release(1)
	last = cmp.Or(last, new(snapshot))
	listed, err := q.source.server.Snapshot(ctx, r, last.Snapshot)
	if r.Token == "" {
		notePublic(e.public, q.repository, "revision "+r.Revision, listed, err)
		if err == nil {
			notePublic(e.public, q.repository, "revision "+listed.Commit, listed, nil)
		}
	}
	if err != nil || listed == last.Snapshot {
		return last, err
	}
	return newSnapshot(r.Model, r.Revision, listed), nil
}

// savedSnapshot returns what the source has last shown everybody, or nil.
func (e *Endpoint) savedSnapshot(q *request, revision string) *snapshot {
	prefix := e.public.prefixOf(q.repository)
	if prefix == "" {
		return nil
	}
	s, err := e.snapshots.get(q.Context(), time.Now().Add(questionTime), "saved "+prefix+revision, "", func(context.Context, string, *snapshot) (*snapshot, error) {
		if listed, ok := readPublic[modelhub.Snapshot](e.public, q.repository, "revision "+revision); ok {
			return newSnapshot(q.Name, revision, &listed), nil
		}
		return nil, fs.ErrNotExist
	})
	if err != nil {
		return nil
	}
	return s
}

var errNoDocument = errors.New("the source has not described the model")

// documentOf returns the question by which the source describes the model.
func (e *Endpoint) documentOf(q *request) (target string, _ ask[[]byte]) {
	target = q.URL.RequestURI()
	return target, func(ctx context.Context, token string, _ []byte) ([]byte, error) {
		if err := e.listing.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer e.listing.Release(1)
		return q.source.server.Get(ctx, q.reader(q.Revision, token), target)
	}
}

// answerDocument passes that description on. During an outage, it describes the model from its files.
func (e *Endpoint) answerDocument(w http.ResponseWriter, q *request, s *snapshot) error {
	target, ask := e.documentOf(q)
	body, _, err := e.documents.decide(q, target, ask)
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body) // it fails only if the client has gone
	case isOutage(err): // err is not logged, because it has the client's query
		e.noteOutage(q, errNoDocument)
		s.model.Answer(w, q.Request, q.Route)
	default:
		return errNoDocument
	}
	return nil
}
