package podendpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// model is a mounted model. Its mount does not change while the Pod runs.
type model struct {
	clientapi.Model
	// otherHub is its source if that is not the upstream, or else "".
	otherHub string
	// folder has the files.
	folder string
}

func readModel(hub clientcache.Hub, cache, name string) (*model, error) {
	m, top := new(model), filepath.Join(cache, hub.Folders(name)[0])
	m.Name, m.RefuseEntry = name, m.refuseEntry
	findCommit := m.readRefs
	if hub == clientcache.ModelScope {
		findCommit = m.readSnapshots
	}
	err := findCommit(top)
	if err != nil {
		return nil, err
	}
	if m.Entries, err = list(m.folder); err != nil {
		return nil, err
	}
	m.Card = readCard(m.folder)
	text, err := os.ReadFile(filepath.Join(cache, hub.Listing(name, m.Commit)))
	if errors.Is(err, fs.ErrNotExist) { // a stored cache of ModelScope may have none
		return m, nil
	}
	if err != nil {
		return nil, err
	}
	listing, err := clientcache.ParseListing(text)
	m.Files = listing.Files
	return m, err
}

// readRefs finds the commit, its names and its files in a cache of Hugging Face.
func (m *model) readRefs(top string) error {
	commit, err := os.ReadFile(filepath.Join(top, "refs", "main"))
	if err != nil {
		return err
	}
	if !clientcache.IsCommit(string(commit)) {
		return errors.New("refs/main has no commit")
	}
	m.Commit, m.folder = string(commit), filepath.Join(top, "snapshots", string(commit))
	refs, err := list(filepath.Join(top, "refs"))
	for _, ref := range refs {
		if !ref.IsDir {
			m.Refs = append(m.Refs, ref.Path)
		}
	}
	return err
}

// readSnapshots does the same for ModelScope, where all other names are links to the default branch.
func (m *model) readSnapshots(top string) error {
	const branch = "master"
	snapshots := filepath.Join(top, "snapshots")
	m.folder, m.Refs = filepath.Join(snapshots, branch), []string{branch}
	return fs.WalkDir(os.DirFS(snapshots), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == branch:
			return fs.SkipDir
		case clientcache.IsCommit(name):
			m.Commit = name
		case !entry.IsDir():
			m.Refs = append(m.Refs, name)
		}
		return nil
	})
}

// list returns the files and folders below dir, sorted by path.
func list(dir string) (all []clientcache.File, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		file := clientcache.File{Path: name, IsDir: entry.IsDir()}
		if !file.IsDir {
			info, err := entry.Info()
			if err != nil {
				return err
			}
			file.Size = info.Size()
		}
		all = append(all, file)
		return nil
	})
	slices.SortFunc(all, func(a, b clientcache.File) int { return strings.Compare(a.Path, b.Path) })
	return all, err
}

var cardField = regexp.MustCompile(`(?m)^(pipeline_tag|library_name): *["']?([\w.-]{1,100})["']?\s*$`)

// readCard returns nothing for a model without a card.
func readCard(folder string) map[string]string {
	const maxHead = 64 << 10
	f, err := os.Open(filepath.Join(folder, "README.md"))
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, maxHead)) // what was read is enough
	head, hasHead := strings.CutPrefix(string(text), "---")
	if !hasHead {
		return nil
	}
	head, _, _ = strings.Cut(head, "\n---")
	fields := map[string]string{}
	for _, m := range cardField.FindAllStringSubmatch(head, -1) {
		fields[m[1]] = m[2]
	}
	return fields
}

// has reports whether a revision names the mounted commit. "" is the default branch.
func (m *model) has(revision string) bool {
	const shortestCommit = 7
	isCommit := len(revision) >= shortestCommit && strings.HasPrefix(m.Commit, revision)
	return isCommit || revision == "" || revision == "HEAD" || slices.Contains(m.Refs, revision)
}

func (m *model) lacksChecksums() bool {
	return slices.ContainsFunc(m.Entries, func(f clientcache.File) bool { return !f.IsDir && m.Files[f.Path].BlobID == "" })
}

// refuseEntry names no commit. With one, the client would try to note the absence in the read-only cache.
func (m *model) refuseEntry(w http.ResponseWriter, path string) {
	clientapi.WriteNotFound(w, "EntryNotFound", fmt.Sprintf("%s has no %.200q in this Pod. If the repository has it, "+
		"the annotation shoal.dev/use has left it out: see the Pod's Events", m.Name, path))
}
