package hubendpoint

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/hubcache"
)

// model is a mounted model. Its mount does not change while the Pod runs.
type model struct {
	// commit is "" if ModelScope has not told it.
	name, commit string
	// otherHub is its source if that is not the upstream, or else "".
	otherHub string
	// refs are the branches, tags and short commits that show it.
	refs []string
	// folder has the files, and entries lists them in the order of their paths.
	folder  string
	entries []hubcache.File
	// listing has their checksums.
	listing hubcache.Listing
	// card has the fields of the model card by which libraries choose how to load it.
	card map[string]string
}

func readModel(hub hubcache.Hub, cache, name string) (*model, error) {
	m, top := &model{name: name}, filepath.Join(cache, hub.Folders(name)[0])
	findCommit := m.readRefs
	if hub == hubcache.ModelScope {
		findCommit = m.readSnapshots
	}
	err := findCommit(top)
	if err != nil {
		return nil, err
	}
	if m.entries, err = list(m.folder); err != nil {
		return nil, err
	}
	m.card = readCard(m.folder)
	text, err := os.ReadFile(filepath.Join(cache, hub.Listing(name, m.commit)))
	if errors.Is(err, fs.ErrNotExist) { // an earlier peer writes none for ModelScope
		return m, nil
	}
	if err == nil {
		m.listing, err = hubcache.ParseListing(text)
	}
	return m, err
}

// readRefs finds the commit, its names and its files in a cache of Hugging Face.
func (m *model) readRefs(top string) error {
	commit, err := os.ReadFile(filepath.Join(top, "refs", "main"))
	if err != nil {
		return err
	}
	if !hubcache.IsCommit(string(commit)) {
		return errors.New("refs/main has no commit")
	}
	m.commit, m.folder = string(commit), filepath.Join(top, "snapshots", string(commit))
	refs, err := list(filepath.Join(top, "refs"))
	for _, ref := range refs {
		if !ref.IsDir {
			m.refs = append(m.refs, ref.Path)
		}
	}
	return err
}

// readSnapshots does the same for ModelScope, where all other names are links to the default branch.
func (m *model) readSnapshots(top string) error {
	const branch = "master"
	snapshots := filepath.Join(top, "snapshots")
	m.folder, m.refs = filepath.Join(snapshots, branch), []string{branch}
	return fs.WalkDir(os.DirFS(snapshots), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == branch:
			return fs.SkipDir
		case hubcache.IsCommit(name):
			m.commit = name
		case !entry.IsDir():
			m.refs = append(m.refs, name)
		}
		return nil
	})
}

// list returns the files and folders below dir, sorted by path.
func list(dir string) (all []hubcache.File, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		file := hubcache.File{Path: name, IsDir: entry.IsDir()}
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
	slices.SortFunc(all, func(a, b hubcache.File) int { return strings.Compare(a.Path, b.Path) })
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
	isCommit := len(revision) >= shortestCommit && strings.HasPrefix(m.commit, revision)
	return isCommit || revision == "" || revision == "HEAD" || slices.Contains(m.refs, revision)
}

// search returns the index of the first entry whose path is not before name.
func (m *model) search(name string) (i int, found bool) {
	return slices.BinarySearchFunc(m.entries, name, func(f hubcache.File, name string) int {
		return strings.Compare(f.Path, name)
	})
}

func (m *model) find(name string) (entry hubcache.File, found bool) {
	i, found := m.search(name)
	if !found {
		return hubcache.File{}, false
	}
	return m.entries[i], true
}

// below yields the entries in a folder, which is "" for the top.
func (m *model) below(folder string, recursive bool) iter.Seq[hubcache.File] {
	prefix := strings.TrimPrefix(folder+"/", "/")
	return func(yield func(hubcache.File) bool) {
		first, _ := m.search(prefix)
		for _, f := range m.entries[first:] {
			rest, isBelow := strings.CutPrefix(f.Path, prefix)
			isWanted := recursive || !strings.Contains(rest, "/")
			if !isBelow || isWanted && !yield(f) {
				return
			}
		}
	}
}

func (m *model) lacksChecksums() bool {
	return slices.ContainsFunc(m.entries, func(f hubcache.File) bool { return !f.IsDir && m.listing.Files[f.Path].BlobID == "" })
}

// id returns git's hash of an entry. It is made up for a folder, and if the node has not told it. Clients then only
// compare it, and name files after it. They would take 64 digits for the sha256 of the content.
func (m *model) id(name string) string {
	return cmp.Or(m.listing.Files[name].BlobID, fmt.Sprintf("%.20x", sha256.Sum256([]byte(m.commit+"/"+name))))
}
