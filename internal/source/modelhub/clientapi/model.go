package clientapi

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Model is one commit of a model.
type Model struct {
	// Commit is "" if ModelScope has not told it.
	Name, Commit string
	// Refs are the branches, tags and short commits that show it.
	Refs []string
	// Entries are its files and folders, in the order of their paths.
	Entries []clientcache.File
	// Files has their checksums.
	Files map[string]clientcache.Listed
	// Card has the fields of the model card by which libraries choose how to load it.
	Card map[string]string
	// RefuseEntry answers a request for a path that is not among Entries.
	RefuseEntry func(w http.ResponseWriter, path string)
}

// request is a request about a Model.
type request struct {
	*http.Request
	*Model
	Route
}

// Answer answers a request of the kinds Info, Refs, Tree, Paths and AuthCheck.
func (m *Model) Answer(w http.ResponseWriter, r *http.Request, route Route) {
	answers := map[Kind]func(http.ResponseWriter, request){Info: answerInfo, Refs: answerRefs, Tree: answerTree, Paths: answerPaths}
	if route.Hub == clientcache.ModelScope {
		answers = map[Kind]func(http.ResponseWriter, request){Info: answerOwner, Refs: answerRevisions, Tree: answerFiles}
	}
	if folder, _ := m.Find(route.Path); route.Kind == Tree && route.Path != "" && !folder.IsDir {
		m.RefuseEntry(w, route.Path)
	} else if answer := answers[route.Kind]; answer != nil {
		answer(w, request{r, m, route})
	}
}

// DescribeFile sets the headers by which clients name a file in their caches.
func (m *Model) DescribeFile(header http.Header, path string) {
	header.Set("X-Repo-Commit", m.Commit)
	header.Set("ETag", m.ETag(path))
	header.Set("Content-Type", "application/octet-stream")
}

// ETag returns the ETag of a file.
func (m *Model) ETag(path string) string {
	return strconv.Quote(cmp.Or(m.Files[path].SHA256, m.id(path)))
}

// search returns the index of the first entry whose path is not before name.
func (m *Model) search(name string) (i int, found bool) {
	return slices.BinarySearchFunc(m.Entries, name, func(f clientcache.File, name string) int {
		return strings.Compare(f.Path, name)
	})
}

// Find returns a file or a folder.
func (m *Model) Find(path string) (entry clientcache.File, found bool) {
	i, found := m.search(path)
	if !found {
		return clientcache.File{}, false
	}
	return m.Entries[i], true
}

// below yields the entries in a folder, which is "" for the top.
func (m *Model) below(folder string, recursive bool) iter.Seq[clientcache.File] {
	prefix := strings.TrimPrefix(folder+"/", "/")
	return func(yield func(clientcache.File) bool) {
		first, _ := m.search(prefix)
		for _, f := range m.Entries[first:] {
			rest, isBelow := strings.CutPrefix(f.Path, prefix)
			isWanted := recursive || !strings.Contains(rest, "/")
			if !isBelow || isWanted && !yield(f) {
				return
			}
		}
	}
}

// id returns git's hash of an entry. It is made up for a folder, and if it is not known. Clients then only
// compare it, and name files after it. They would take 64 digits for the sha256 of the content.
func (m *Model) id(path string) string {
	return cmp.Or(m.Files[path].BlobID, fmt.Sprintf("%.20x", sha256.Sum256([]byte(m.Commit+"/"+path))))
}
