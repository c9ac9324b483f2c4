package publish

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/logins"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/text/words"
)

// LoginError means that a source holds logins, such as tokens or private keys. Nothing was sent. Its
// text never contains the content of a file.
type LoginError struct {
	// Logins are sorted by path.
	Logins []Login
	advice string
}

// Login is a file with a login.
type Login struct {
	// Path is its path in the model, and Tool says what the login is for.
	Path, Tool string
}

// Error implements error.
func (e *LoginError) Error() string {
	return "the source holds logins, which are never packed: " + e.files() + ": " + e.advice
}

// files names the first files. It is short, because a status has room for 1024 bytes with the advice.
func (e *LoginError) files() string {
	var list []string
	for _, l := range e.Logins {
		list = append(list, fmt.Sprintf("%.120q (%s)", l.Path, l.Tool))
	}
	return words.FirstN(4, list, ", ")
}

// CheckLogins looks for files in which tools keep logins. files are those that source has listed. It
// reads only small files with suspicious names. The error is a *LoginError or an error of the source.
//
// A source may have the method Origins(path string) []string. It returns the whole paths of a file,
// with slashes, of which one ends with path. They show that "config.json" is "/root/.docker/config.json".
func CheckLogins(ctx context.Context, source Source, files []model.File) error {
	var suspects []model.File
	suspicions, withWeights := map[string]logins.Suspicion{}, foldersAboveWeights(files)
	for _, f := range files {
		file := logins.File{Paths: []string{f.Path}, Size: f.Size, BesideWeights: withWeights[path.Dir(f.Path)]}
		if s, ok := source.(originSource); ok {
			file.Paths = s.Origins(f.Path)
		}
		if s, ok := logins.Suspect(file); ok {
			suspects, suspicions[f.Path] = append(suspects, f), s
		}
	}
	var mu sync.Mutex
	var found []Login
	err := checkEach(ctx, source, suspects, func(ctx context.Context, f model.File) (err error) {
		var content []byte
		if suspicions[f.Path].NeedsContent() {
			content, err = readWhole(ctx, source, f)
			if err != nil {
				return err
			}
		}
		if tool := suspicions[f.Path].Tool(content); tool != "" {
			mu.Lock()
			defer mu.Unlock()
			found = append(found, Login{f.Path, tool})
		}
		return nil
	})
	if err != nil || len(found) == 0 {
		return err
	}
	slices.SortFunc(found, func(a, b Login) int { return cmp.Compare(a.Path, b.Path) })
	return &LoginError{found, adviseOnLogins(source, files, found)}
}

// foldersAboveWeights returns the folders with weights, and their parents.
func foldersAboveWeights(files []model.File) map[string]bool {
	folders := map[string]bool{}
	for _, f := range files {
		if weights.Likely(f.Path, f.Size) {
			for dir := path.Dir(f.Path); !folders[dir]; dir = path.Dir(dir) {
				folders[dir] = true
			}
		}
	}
	return folders
}

// adviseOnLogins says how to get the model without the logins.
func adviseOnLogins(source Source, files []model.File, found []Login) string {
	const maxPatterns = 32 // as in a ModelDistribution
	_, isImage := source.(*ImageSource)
	switch {
	case isImage:
		return "build the image again without them, or get its files with shoal pull, delete the logins, and push that folder"
	case len(found) == len(files):
		return "it has no other files: name the folder of a model"
	case len(found) > maxPatterns:
		return "name only the model's folder, or choose its files with --include (in a ModelDistribution: modelSource.include)"
	}
	var flags []string
	for _, l := range found {
		flags = append(flags, "--exclude '"+excludePattern(l.Path, files, found)+"'")
	}
	all, inObject := strings.Join(flags, " "), "by modelSource.exclude"
	if strings.Contains(all, "'/") {
		inObject = "move them out of the source"
	}
	return "name only the model's folder, or leave them out (in a ModelDistribution: " + inObject + ") with " + all
}

// excludePattern returns a pattern for a login that needs no escapes in a shell, a flag or YAML.
func excludePattern(login string, files []model.File, found []Login) string {
	pattern := strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("/._-@+= ", r) {
			return r
		}
		return '?'
	}, login)
	// A pattern without a slash matches in every folder. Only then is one put in front, which a
	// ModelDistribution does not accept.
	takesMore := func(f model.File) bool {
		return strings.Contains("/"+f.Path+"/", "/"+login+"/") &&
			!slices.ContainsFunc(found, func(l Login) bool { return l.Path == f.Path })
	}
	if !strings.Contains(login, "/") && slices.ContainsFunc(files, takesMore) {
		return "/" + pattern
	}
	return pattern
}

// checkExpected lets a source with logins pass if it gives cfg.Expect, an image of a release that
// packed them. It reads the whole source and sends nothing: a layer with a login that was added later
// must not reach the registry, not even without a tag.
func (p *packer) checkExpected(ctx context.Context, cfg PackConfig) error {
	planned, hashed := p.layers, make([]model.Layer, len(p.layers))
	err := concurrent.Times(ctx, len(planned), p.parallel(cfg), func(ctx context.Context, i int) (err error) {
		hashed[i], err = p.hashLayer(ctx, i)
		return err
	})
	if err != nil {
		return err
	}
	p.layers = hashed
	_, err = p.describeImage(cfg)
	p.layers = planned
	if err != nil {
		return fmt.Errorf("%w, and it holds logins: %w", err, onlyFiles{p.logins})
	}
	p.dest.warn("this image is packed again as it was, with logins: " + p.logins.files() +
		": revoke them, and make a new version without them")
	return nil
}

// onlyFiles is a LoginError without its advice: other patterns would not give the expected image.
type onlyFiles struct{ err *LoginError }

// Error implements error.
func (e onlyFiles) Error() string { return e.err.files() }

// Unwrap returns the cause.
func (e onlyFiles) Unwrap() error { return e.err }

// hashLayer returns what packLayer would return, without sending anything.
func (p *packer) hashLayer(ctx context.Context, i int) (model.Layer, error) {
	if old, ok, err := p.inRepository.findSame(ctx, p.groups[i]); err != nil || ok {
		return old, err
	}
	if similar := p.inRepository.findSimilar(p.groups[i]); len(similar) > 0 {
		if old, ok, err := p.findByPieces(ctx, i, similar); err != nil || ok {
			return old, err
		}
	}
	u := &layerUpload{packer: p, from: p.source, index: i}
	blob := upload.Blob{Size: p.layers[i].Size, Open: u.openStream}
	if _, _, err := upload.Measure(ctx, blob, p.caller); err != nil {
		return model.Layer{}, err
	}
	setSourceChecksums(u.finished, p.groups[i])
	return u.finished, nil
}
