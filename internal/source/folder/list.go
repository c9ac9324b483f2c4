package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
)

// maxFiles is the most that an image can hold. Links to folders can multiply a few files to more.
const maxFiles = 1_000_000

// walk is one call of List. In its methods, name is a path in the model, and abs is an absolute
// path whose folders are no links.
type walk struct {
	*Source
	choice *choice.Choice
	sums   map[string]cachedChecksum

	files     []model.File
	found     map[string]listedFile
	withTools []string // the folders of the model that contain a folder of a tool
	dropped   []string // links to folders that are not followed, although the patterns choose files there
	inLink    bool     // whether the walk is below a link to a folder
}

// List implements publish.Source. If it finds a link that leads out of the folder, or a special file
// such as a pipe, it returns an error that names the file.
func (s *Source) List(ctx context.Context) ([]model.File, error) {
	w := &walk{
		Source: s, choice: choice.ForFolder(s.globs),
		sums: s.checksums.load(), found: map[string]listedFile{},
	}
	var err error
	if s.single.name != "" {
		err = w.addFile(s.single.name, s.single.abs)
	} else {
		err = w.addEntries(ctx, ".", s.root)
	}
	if err != nil {
		return nil, err
	}
	w.choice.LogTools(s.log)
	s.mu.Lock()
	s.listed, s.lastChoice, s.downloadRoots, s.dropped = w.found, w.choice, w.withTools, w.dropped
	s.warnings = slices.Concat(
		w.choice.Warnings(),
		// The cache holds the files of all revisions, so this revision may still be complete.
		choice.Warning("the cache holds unfinished downloads: %s (check that the model is complete)", s.hubCache.unfinished()),
	)
	if _, err := os.Lstat(filepath.Join(s.root, modelsig.Name)); err == nil && s.single.name != "" {
		s.warnings = append(s.warnings, modelsig.LeftOut)
	}
	s.mu.Unlock()
	return w.choice.Narrow(ctx, choice.Listed{Files: w.files, Open: s.OpenHead, Downloads: s.downloads}, &s.outcome)
}

func (w *walk) addEntries(ctx context.Context, dir, absDir string) error {
	entries, err := os.ReadDir(absDir)
	if err != nil && !w.globs.ExcludesFolder(dir) {
		return fmt.Errorf("model folder %q: %w: make it readable, or exclude it", dir, err)
	}
	for _, entry := range entries {
		name, abs := path.Join(dir, entry.Name()), filepath.Join(absDir, entry.Name())
		switch {
		case ctx.Err() != nil:
			err = ctx.Err()
		case entry.IsDir():
			err = w.addFolder(ctx, name, abs)
		case entry.Type()&fs.ModeSymlink != 0 && w.globs.Rules != model.Rules1 && isDir(abs):
			err = w.addLinkedFolder(ctx, name, abs)
		default:
			err = w.addFile(name, abs)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addFolder also walks an excluded folder, because another pattern may match only there.
func (w *walk) addFolder(ctx context.Context, name, abs string) error {
	if !w.choice.AddFolder(name) && w.choice.OfTool(name) {
		w.withTools = append(w.withTools, path.Dir(name))
		return nil
	}
	return w.addEntries(ctx, name, abs)
}

func (w *walk) addLinkedFolder(ctx context.Context, name, abs string) error {
	if w.choice.OfTool(name) || w.globs.ExcludesFolder(name) {
		w.choice.AddFolder(name)
		return nil
	}
	target, err := filepath.EvalSymlinks(abs)
	if err != nil {
		return err
	}
	var reason string
	switch rel, inside := below(w.root, target); {
	case !inside || w.choice.OfTool(filepath.ToSlash(rel)):
		reason = "a link out of the model's directory"
	case w.inLink: // this also ends circles
		reason = "a link to a folder inside another such link"
	default:
		w.inLink = true
		defer func() { w.inLink = false }()
		return w.addFolder(ctx, name, target)
	}
	const advice = "replace it by a copy, or exclude it"
	if w.globs.Match(name) {
		return fmt.Errorf("model folder %q: is %s, to %s: %s", name, reason, target, advice)
	}
	// This is no error of List, because images that were packed without these files must be packed again.
	if w.mayHaveChosenFile(ctx, name, target, map[string]bool{}) {
		w.dropped = append(w.dropped, fmt.Sprintf("%s is %s, so the files that the patterns choose there are missing: %s", name, reason, advice))
	}
	return ctx.Err()
}

// mayHaveChosenFile looks only at the names in a linked folder. It is true for a folder that it must not
// or cannot read. seen has the folders that it has been in, which ends circles.
func (w *walk) mayHaveChosenFile(ctx context.Context, dir, absDir string, seen map[string]bool) bool {
	target, err := filepath.EvalSymlinks(absDir)
	if seen[target] || w.choice.OfTool(dir) || w.globs.ExcludesFolder(dir) {
		return false
	}
	if err != nil || ctx.Err() != nil || !w.allows(target) {
		return true
	}
	seen[target] = true
	entries, err := os.ReadDir(target)
	return err != nil || slices.ContainsFunc(entries, func(entry fs.DirEntry) bool {
		name, abs := path.Join(dir, entry.Name()), filepath.Join(target, entry.Name())
		if !entry.Type().IsRegular() && isDir(abs) {
			return w.mayHaveChosenFile(ctx, name, abs, seen)
		}
		return w.globs.Match(name) && !w.choice.OfTool(name)
	})
}

func (w *walk) addFile(name, abs string) error {
	if !w.choice.AddFile(name) {
		return nil
	}
	if len(w.files) == maxFiles {
		return fmt.Errorf("%s has more than %d files: exclude some", w.Source, maxFiles)
	}
	if err := w.describeFile(name, abs); err != nil {
		return fmt.Errorf("model file %q: %w", name, err)
	}
	return nil
}

func (w *walk) describeFile(name, abs string) error {
	file, at := model.File{Path: name}, listedFile{base: w.root}
	info, err := os.Lstat(abs)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		if abs, at.base, file.Checksum, err = w.followLink(abs); err == nil {
			info, err = os.Lstat(abs)
		}
	}
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("is not a regular file (%s): remove it, or exclude it", info.Mode().Type())
	}
	if at.name, _ = below(at.base, abs); at.name == name {
		at.name = name // frees the longer string
	}
	at.identity = identityOf(info)
	if cached := w.sums[name]; file.Checksum == "" && cached.identity == at.identity {
		file.Checksum = cached.SHA256.String()
	}
	at.hasChecksum = file.Checksum != ""
	file.Size = at.Size
	file.Revision = fmt.Sprintf("%d-%d-%d-%d", at.Inode, at.Size, at.MTime, at.CTime)
	if info.Mode()&0o111 != 0 && w.globs.Rules != model.Rules1 {
		if file.Executable, err = at.isProgram(); err != nil {
			return err
		}
	}
	w.files, w.found[name] = append(w.files, file), at
	return nil
}

// followLink returns the file to which a link leads, the folder in which it may be opened, and its
// checksum if Hugging Face's cache tells it.
func (w *walk) followLink(link string) (target, base, checksum string, err error) {
	if target, err = filepath.EvalSymlinks(link); err != nil {
		return "", "", "", fmt.Errorf("is a broken link: %w: restore its file, or exclude it", err)
	}
	if _, inside := below(w.root, target); inside {
		return target, w.root, "", nil
	}
	if checksum, ok := w.hubCache.findBlob(link, target); ok {
		return target, filepath.Dir(target), checksum, nil
	}
	const advice = "replace it by a copy of the file, or exclude it"
	return "", "", "", fmt.Errorf("is a link out of the model's directory, to %s: %s", target, advice)
}

func (at listedFile) isProgram() (bool, error) {
	f, err := at.open()
	if err != nil {
		return false, err
	}
	defer f.Close()
	head := make([]byte, min(at.Size, model.ProgramHead))
	_, err = io.ReadFull(f, head)
	return model.IsProgram(head), err
}

// Warnings returns what List has left out although the user may expect it.
func (s *Source) Warnings() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.warnings
}

// Dropped has a sentence for each part of the model that List could not include.
func (s *Source) Dropped() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped
}

// Unfinished returns the downloads into this folder that have not ended. The model lacks their files.
func (s *Source) Unfinished() ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.single.name != "" {
		if _, err := os.Lstat(s.single.abs + ".aria2"); err == nil {
			return []string{s.single.name + ".aria2"}, nil
		}
		return nil, nil
	}
	c := s.lastChoice
	for _, dir := range slices.Compact(append([]string{"."}, s.downloadRoots...)) {
		for _, temp := range []string{choice.HuggingFaceTemp, choice.ModelScopeTemp} {
			if err := s.addDownloads(c, path.Join(dir, temp), filepath.Join(s.root, dir, temp)); err != nil {
				return nil, err
			}
		}
	}
	files := choice.Unfinished(c, s.listed)
	if s.isSnapshotWithoutWeights() {
		files = slices.Concat(files, s.hubCache.unfinishedLarge(), s.abandonedLargeLocks())
	}

	// ModelScope's client fills CACHE/OWNER/NAME from CACHE/._____temp/OWNER/NAME, and writes "___"
	// for dots only in the first (modelscope, hub/file_download.py).
	owner, name := filepath.Dir(s.root), strings.ReplaceAll(filepath.Base(s.root), "___", ".")
	temp := filepath.Join(filepath.Dir(owner), choice.ModelScopeTemp, filepath.Base(owner), name)
	c = choice.ForFolder(s.globs)
	err := s.addDownloads(c, choice.ModelScopeTemp, temp)
	for _, file := range choice.Unfinished(c, s.listed) {
		files = append(files, filepath.Join(temp, strings.TrimPrefix(file, choice.ModelScopeTemp)))
	}
	return files, err
}

// isSnapshotWithoutWeights reports whether the model is a whole snapshot of Hugging Face's cache, and
// has no weights but a projector. A large download in that cache is then no remnant of another revision.
func (s *Source) isSnapshotWithoutWeights() bool {
	if filepath.Base(filepath.Dir(s.root)) != "snapshots" || len(s.globs.Include)+len(s.globs.Exclude) > 0 {
		return false
	}
	for name, file := range s.listed {
		isProjector := strings.Contains(strings.ToLower(name), "mmproj")
		if weights.Likely(name, file.Size) && !isProjector {
			return false
		}
	}
	return true
}

// addDownloads adds the files below dir, if it exists, to c as those of the model's folder name.
func (s *Source) addDownloads(c *choice.Choice, name, dir string) error {
	if !s.mayReadFolder(dir) {
		return nil
	}
	return fs.WalkDir(os.DirFS(dir), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			c.AddFile(path.Join(name, file))
		}
		if err == nil || errors.Is(err, fs.ErrPermission) { // the model itself can still be read
			return nil
		}
		return fmt.Errorf("look for unfinished downloads in %s: %w", dir, err)
	})
}

// below returns the path of name in dir, if it is dir or lies in it. Both are absolute.
func below(dir, name string) (string, bool) {
	rel, err := filepath.Rel(dir, name)
	return rel, err == nil && filepath.IsLocal(rel)
}

func isDir(parts ...string) bool {
	info, err := os.Stat(filepath.Join(parts...))
	return err == nil && info.IsDir()
}
