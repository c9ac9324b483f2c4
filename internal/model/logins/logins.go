// Package logins knows the files in which tools keep passwords, tokens and private keys. Package
// publish asks it about the files of every source. It decides by a file's path and, where models use
// the same names, by its content. It changes no model: a source with such a file is refused.
package logins

import (
	"path"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// MaxContent is the size of the largest file whose content is looked at, in bytes. A kubeconfig with
// a hundred clusters has about half as many.
const MaxContent = 1 << 20

// File is a file of a source.
type File struct {
	// Paths are those that it has in the source: with the folders above the model, and before and
	// after links. They have slashes.
	Paths []string
	// Size is in bytes.
	Size int64
	// BesideWeights says that its folder, or one below it, has weights.
	BesideWeights bool
}

// Suspicion is what the paths of a file say.
type Suspicion struct{ places []*place }

// Suspect compares the paths of a file with the places of logins. ok is false if none matches.
func Suspect(f File) (s Suspicion, ok bool) {
	if f.Size == 0 {
		return s, false
	}
	for _, p := range f.Paths {
		dir, name := path.Split("/" + strings.ToLower(p))
		name = withoutBackupSuffix(name)
		for i := range places {
			at := &places[i]
			switch {
			case !at.matches(dir, name):
			case at.content == nil:
				return Suspicion{[]*place{at}}, true
			case f.Size <= MaxContent && (!at.inModels || !f.BesideWeights):
				s.places = append(s.places, at)
			}
		}
	}
	return s, len(s.places) > 0
}

// NeedsContent reports whether the result of Tool depends on the file's content.
func (s Suspicion) NeedsContent() bool { return len(s.places) > 0 && s.places[0].content != nil }

// Tool returns the name of the tool whose login the file holds, or "".
func (s Suspicion) Tool(content []byte) string {
	content = userinput.Text(content)
	for _, at := range s.places {
		if at.content == nil || at.content.Match(content) {
			return at.tool
		}
	}
	return ""
}

// withoutBackupSuffix returns the name of the file of which name is a copy, or name.
func withoutBackupSuffix(name string) string {
	switch suffix := path.Ext(name); suffix {
	case ".bak", ".backup", ".old", ".orig":
		return strings.TrimSuffix(name, suffix)
	}
	return strings.TrimSuffix(name, "~")
}

// matches reports whether a file lies at this place. dir begins and ends with a slash.
func (p *place) matches(dir, name string) bool {
	isName := func(pattern string) bool {
		if strings.IndexByte(pattern, '*') < 0 { // most are plain names, and a model can have 400,000 files
			return pattern == name
		}
		ok, _ := path.Match(pattern, name) // a test checks the patterns
		return ok
	}
	inFolder := strings.Contains(dir, p.folder)
	if end, ok := strings.CutSuffix(p.folder, "$"); ok {
		inFolder = strings.HasSuffix(dir, end)
	}
	return inFolder && slices.ContainsFunc(p.names, isName) && !slices.ContainsFunc(p.except, isName)
}
