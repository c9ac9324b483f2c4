package clientcache

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// Cache says under which names a cache shows one model. Each field may be empty. Nodes store it as JSON.
type Cache struct {
	HuggingFaceName string `json:"huggingFaceName,omitempty"`
	ModelScopeName  string `json:"modelScopeName,omitempty"`
	// Commit is the commit of the hub that the files are from.
	Commit string `json:"commit,omitempty"`
	// Revision is a branch, a tag or a short commit. The hub's default branch always shows the files, too.
	Revision string `json:"revision,omitempty"`
	// Hints adds files that some clients need. The caches of earlier releases lack them, and must not count as damaged.
	Hints bool `json:"hints,omitempty"`
	// Blobs adds an empty folder, in the same way. Online, huggingface_hub before 1.25 creates it before it looks for a file.
	Blobs bool `json:"blobs,omitempty"`
	// Notes adds, in the same way, what clients note beside the files: absent files, and ModelScope's second spelling.
	Notes bool `json:"notes,omitempty"`
	// OneSnapshot leaves out the link that names a snapshot after its image. Clients count that as a second revision,
	// but programs written for earlier releases may read it.
	OneSnapshot bool `json:"oneSnapshot,omitempty"`
	// Checksums are those of the image's files, by path.
	Checksums map[string]Checksum `json:"checksums,omitempty"`
}

var (
	commitPattern   = regexp.MustCompile(`^[0-9a-f]{40}([0-9a-f]{24})?$`) // SHA-1 or SHA-256
	revisionPattern = regexp.MustCompile(`^\w([\w./-]{0,126}\w)?$`)       // as in a ModelDistribution
)

// IsCommit reports whether clients take a revision for a whole commit.
func IsCommit(revision string) bool { return commitPattern.MatchString(revision) }

// Validate returns an error for the user, which begins with the JSON key of the wrong field.
func (c Cache) Validate() error {
	const noName = "%s %.200q is no name of a model: write OWNER/NAME, such as Qwen/Qwen3-8B"
	switch {
	case c.HuggingFaceName != "" && !ValidName(c.HuggingFaceName):
		return fmt.Errorf(noName, "huggingFaceName", c.HuggingFaceName)
	case c.ModelScopeName != "" && !ValidName(c.ModelScopeName):
		return fmt.Errorf(noName, "modelScopeName", c.ModelScopeName)
	case c.Commit != "" && !IsCommit(c.Commit):
		return fmt.Errorf("commit %.200q is no commit: write all 40 hex digits in lower case, or all 64", c.Commit)
	case c.Revision != "" && (!revisionPattern.MatchString(c.Revision) || strings.Contains(c.Revision, "..")):
		return fmt.Errorf("revision %.200q is no branch or tag: write one such as v1.0 or refs/pr/1", c.Revision)
	}
	return nil
}

// File is a file or a folder of a model.
type File struct {
	Path  string
	Size  int64
	IsDir bool
}

// Layout is everything in a cache, by path. It has the parents of each entry, up to ".".
type Layout map[string]Entry

// Entry is one name in a cache. Its kind says what Value is.
type Entry struct {
	Kind  Kind
	Value string
}

// Kind is the kind of an Entry.
type Kind int

// The kinds of entries.
const (
	Folder    Kind = iota // has no value
	ModelFile             // the value is its path in the model
	Text                  // the value is its content
	Symlink               // the value is its target
)

// Layout returns the content of a valid cache. manifest is the sha256 of the image's manifest, in hex.
func (c Cache) Layout(manifest string, files []File) Layout {
	l := Layout{".": {}}
	if c.HuggingFaceName != "" {
		l.addHuggingFace(c, fmt.Sprintf("%.40s", manifest), files)
	}
	if c.ModelScopeName != "" {
		l.addModelScope(c, files)
	}
	return l
}

// add does nothing if the name is taken, or if a parent is no folder. So refs/main wins over a later refs/main/x.
func (l Layout) add(name string, kind Kind, value string) (added bool) {
	name = path.Clean(name)
	if _, taken := l[name]; taken {
		return false
	}
	if parent, known := l[path.Dir(name)]; parent.Kind != Folder || !known && !l.add(path.Dir(name), Folder, "") {
		return false
	}
	l[name] = Entry{kind, value}
	return true
}

func (l Layout) addFiles(folder string, files []File) {
	l.add(folder, Folder, "")
	for _, f := range files {
		if f.IsDir {
			l.add(folder+"/"+f.Path, Folder, "")
		} else {
			l.add(folder+"/"+f.Path, ModelFile, f.Path)
		}
	}
}

// addHuggingFace shows the files under ofImage if their commit is not known.
func (l Layout) addHuggingFace(c Cache, ofImage string, files []File) {
	top, commit := HuggingFace.Folders(c.HuggingFaceName)[0], cmp.Or(c.Commit, ofImage)
	l.addFiles(top+"/snapshots/"+commit, files)
	l.add(HuggingFace.Files(c.HuggingFaceName), Symlink, "snapshots/"+commit)
	l.add(HuggingFace.Listing(c.HuggingFaceName, commit), Text, c.listing(HuggingFace, files))
	if !c.OneSnapshot {
		l.add(top+"/snapshots/"+ofImage, Symlink, commit)
		l.add(top+"/trees/"+ofImage+".json", Symlink, commit+".json")
	}
	l.add(top+"/refs/main", Text, commit)
	if c.Revision != "" && !IsCommit(c.Revision) {
		l.add(top+"/refs/"+c.Revision, Text, commit)
	}
	if c.Blobs {
		l.add(top+"/blobs", Folder, "")
	}
	if !c.Hints {
		return
	}
	l.add(top+"/refs/"+commit, Text, commit)     // the Rust client of TEI and TGI looks up every revision there
	l.add(top+"/refs/"+commit[:7], Text, commit) // as the hub's pages show it
	// Online, transformers would ask main for this file even if it loads another revision, and then write refs/main.
	if _, has := l[top+"/snapshots/"+commit+"/adapter_config.json"]; !has {
		l.add(top+"/.no_exist/"+commit+"/adapter_config.json", Text, "")
	}
	if c.Notes {
		for _, name := range absentFiles(files) {
			l.add(top+"/.no_exist/"+commit+"/"+name, Text, "")
		}
	}
}

func (l Layout) addModelScope(c Cache, files []File) {
	folders := ModelScope.Folders(c.ModelScopeName)
	present, earlier, temporary := folders[0], folders[1], folders[2]
	l.addFiles(ModelScope.Files(c.ModelScopeName), files)
	for _, revision := range []string{path.Clean(c.Commit), path.Clean(c.Revision)} {
		if !strings.HasPrefix(revision, "master/") { // it would be among the model's files
			l.add(present+"/snapshots/"+revision, Symlink, strings.Repeat("../", strings.Count(revision, "/"))+"master")
		}
	}
	// Earlier clients write these files and create this folder, even if they download nothing.
	l.add(earlier+"/.mdl", Symlink, "/dev/null")
	l.add(earlier+"/.mv", Symlink, "/dev/null")
	l.add(temporary, Folder, "")
	l.add(earlier+"/.msc", Text, pickledIndex(files))
	l.addFiles(earlier, files)
	if c.Notes {
		l.add(ModelScope.Listing(c.ModelScopeName, c.Commit), Text, c.listing(ModelScope, files))
		for alias, folder := range ModelScope.Aliases(c.ModelScopeName) {
			l.add(alias, Symlink, path.Base(folder))
		}
	}
}

// pickledIndex returns [{"Path": PATH, "Revision": ""}, ...] in protocol 2 of Python's pickle. Earlier clients of
// ModelScope see only the files of this list. They compare revisions by prefix, so "" matches all.
func pickledIndex(files []File) string {
	const protocol2, mark, text, dict, list, stop = "\x80\x02", '(', 'X', 'd', 'l', '.'
	out := append([]byte(protocol2), mark)
	for _, f := range files {
		if f.IsDir {
			continue
		}
		out = append(out, mark)
		for _, s := range []string{"Path", strings.ToValidUTF8(f.Path, "_"), "Revision", ""} {
			out = binary.LittleEndian.AppendUint32(append(out, text), uint32(len(s)))
			out = append(out, s...)
		}
		out = append(out, dict)
	}
	return string(append(out, list, stop))
}
