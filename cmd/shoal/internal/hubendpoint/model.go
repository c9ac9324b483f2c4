package hubendpoint

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/hubcache"
)

// model is a mounted model. Its mount does not change while the Pod runs.
type model struct {
	name, commit string
	// refs are the branches, tags and short commits that show it.
	refs []string
	// folder has the files, and entries lists them in the order of their paths.
	folder  string
	entries []hubcache.File
	// card has the fields of the model card by which libraries choose how to load it.
	card map[string]string
}

func readModel(cache, name string) (*model, error) {
	top := filepath.Join(cache, hubcache.HuggingFace.Folders(name)[0])
	commit, err := os.ReadFile(filepath.Join(top, "refs", "main"))
	if err != nil {
		return nil, err
	}
	if !hubcache.IsCommit(string(commit)) {
		return nil, errors.New("refs/main has no commit")
	}
	m := &model{name: name, commit: string(commit), folder: filepath.Join(top, "snapshots", string(commit))}
	refs, err := list(filepath.Join(top, "refs"))
	if err != nil {
		return nil, err
	}
	for _, ref := range refs {
		if !ref.IsDir {
			m.refs = append(m.refs, ref.Path)
		}
	}
	m.card = readCard(m.folder)
	m.entries, err = list(m.folder)
	return m, err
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

func (m *model) find(name string) (entry hubcache.File, found bool) {
	i, found := slices.BinarySearchFunc(m.entries, name, func(f hubcache.File, name string) int {
		return strings.Compare(f.Path, name)
	})
	if !found {
		return hubcache.File{}, false
	}
	return m.entries[i], true
}

// below returns the entries in a folder, which is "" for the top.
func (m *model) below(folder string, recursive bool) []hubcache.File {
	return slices.DeleteFunc(slices.Clone(m.entries), func(f hubcache.File) bool {
		if recursive {
			return folder != "" && !strings.HasPrefix(f.Path, folder+"/")
		}
		return path.Dir(f.Path) != path.Clean(folder)
	})
}

// id stands in for git's hash of an entry, which the mount does not tell. Clients only compare it,
// and name files after it. They would take 64 digits for the sha256 of the content.
func (m *model) id(name string) string {
	return fmt.Sprintf("%.20x", sha256.Sum256([]byte(m.commit+"/"+name)))
}
