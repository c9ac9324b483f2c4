package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// parallelHeads is the number of objects whose checksums are requested at once.
const parallelHeads = 16

// List implements publish.Source. It requests each object's checksum separately, because listings do not contain them.
// The checksum makes it possible to recognize an unchanged object in the next version without reading it. Objects that
// only stand for a folder are ignored. List returns an error if a key is not a valid file path, or if no object is left
// after filtering.
func (s *Source) List(ctx context.Context) ([]model.File, error) {
	chosen, notes := choice.ForRemote(s.cfg.Files), clientNotes{}
	objects, err := s.listObjects(ctx, chosen, notes)
	if err != nil {
		return nil, err
	}
	check := func(ctx context.Context, i int) error {
		return s.checkObject(ctx, &s.cfg.Options, &objects[i])
	}
	if err := concurrent.Times(ctx, len(objects), parallelHeads, check); err != nil {
		return nil, err
	}
	files := make([]model.File, len(objects))
	s.mu.Lock()
	clear(s.listed)
	for i, o := range objects {
		path, _ := s.pathOf(o)
		f := model.File{
			Path: path, Size: o.Size, CheckOnly: s.store.CheckOnly,
			Checksum: cmp.Or(o.Checksum, "etag:"+o.ETag), Revision: o.ETag + "/" + o.Checksum,
		}
		files[i] = f
		s.listed[f.Path] = o
	}
	chosen.LogTools(s.cfg.Log)
	s.warnings, s.unfinished = chosen.Warnings(), choice.Unfinished(chosen, s.listed)
	s.mu.Unlock()
	downloads := func() []choice.Download { return s.downloads(notes) }
	return chosen.Narrow(ctx, choice.Listed{Files: files, Open: s.OpenHead, Downloads: downloads}, &s.outcome)
}

// Warnings returns what List has left out although the user may expect it.
func (s *Source) Warnings() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.warnings
}

// Unfinished returns the objects that List has left out, but that show an unfinished download.
func (s *Source) Unfinished() ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.unfinished), nil
}

// pathOf returns the path of an object in the model.
func (s *Source) pathOf(o Object) (path string, ok bool) {
	if o.Key+"/" == s.prefix {
		return o.Key[strings.LastIndex(o.Key, "/")+1:], true
	}
	return strings.CutPrefix(o.Key, s.prefix)
}

// listPage returns a page of the objects whose keys begin with prefix. pages counts it.
func (s *Source) listPage(
	ctx context.Context, pages *choice.Choice, prefix, token string,
) (page []Object, next string, err error) {
	if err := pages.AdmitPage(token); errors.Is(err, choice.ErrRepeatedPage) {
		return nil, "", fmt.Errorf("%s: %w", s, ErrNoEnd)
	} else if err != nil {
		return nil, "", fmt.Errorf("%s: %w", s, err)
	}
	err = s.repeat(ctx, &s.cfg.Options, s.prefix, func(ctx context.Context) (err error) {
		page, next, err = s.store.List(ctx, prefix, token)
		return err
	})
	return page, next, err
}

// listSingle returns the object whose key is the configured path, if there is one. It sorts before
// all other keys that begin so. folderErr is the result of listing the path as a folder.
func (s *Source) listSingle(ctx context.Context, folderErr error) ([]Object, error) {
	// A hierarchical account of Azure refuses to list "a/" if a is a file ("List Blobs", prefix).
	if folderErr != nil && !hasStatus(folderErr, http.StatusBadRequest, http.StatusConflict) {
		return nil, folderErr
	}
	key, pages := strings.TrimSuffix(s.prefix, "/"), choice.ForRemote(s.cfg.Files)
	page, next, err := s.listPage(ctx, pages, key, "")
	for err == nil && len(page) == 0 && next != "" {
		page, next, err = s.listPage(ctx, pages, key, next)
	}
	switch i := slices.IndexFunc(page, func(o Object) bool { return o.Key == key }); {
	case hasStatus(err, http.StatusForbidden): // a policy allows only the folder, which is empty
		return nil, folderErr
	case i < 0:
		return nil, cmp.Or(folderErr, err)
	case page[i].Size == 0: // it marks a folder, unless it is a link
		return nil, s.checkObject(ctx, &s.cfg.Options, &page[i])
	default:
		return page[i : i+1], nil
	}
}

func hasStatus(err error, statuses ...int) bool {
	failed, ok := errors.AsType[*Error](err)
	return ok && slices.Contains(statuses, failed.Status)
}

// listObjects returns the objects below the prefix that the model consists of. It adds to notes.
func (s *Source) listObjects(ctx context.Context, chosen *choice.Choice, notes clientNotes) ([]Object, error) {
	var objects []Object
	passed := 0
	for token := ""; ; {
		page, next, err := s.listPage(ctx, chosen, s.prefix, token)
		if len(page)+len(objects)+passed == 0 && next == "" && s.prefix != "" {
			page, err = s.listSingle(ctx, err)
		}
		if err != nil {
			return nil, err
		}
		for _, o := range page {
			take, err := s.isModelFile(o, chosen)
			if err != nil {
				return nil, err
			}
			if !take {
				file, _ := s.pathOf(o)
				notes.add(file, o)
				passed++
				continue
			}
			objects = append(objects, o)
		}
		if next == "" {
			break
		}
		token = next
	}
	// Some gateways mark the folder a/ with an empty object a. Only the files in it show that.
	objects = slices.DeleteFunc(objects, func(o Object) bool {
		path, _ := s.pathOf(o)
		return o.Size == 0 && s.cfg.Files.Rules != model.Rules1 && chosen.IsFolder(path)
	})
	switch {
	case len(objects) > 0:
		return objects, nil
	case passed > 0:
		return nil, fmt.Errorf("%s: none of its %d objects is a file that the patterns choose: check include and exclude%s", s, passed, chosen.Hint())
	}
	return nil, fmt.Errorf("%s: there is no object: check the path, which is a directory or one file, and that the upload is complete", s)
}

// ErrNoEnd means that a listing is incomplete, and that the store does not say how to get the rest.
var ErrNoEnd = errors.New("the listing does not go on: is this endpoint an object store?")

const excludeAdvice = "if the model does not need it, exclude it"

// registryStorage is in the keys under which distribution, and so the built-in registry, stores images.
// Packing them would bypass the registry's access rules. The names of endpoint and bucket cannot show
// that, because custom domains and access points give a bucket further names.
const registryStorage = "/docker/registry/v2/"

// isModelFile reports whether an object is a file of the model.
func (s *Source) isModelFile(o Object, chosen *choice.Choice) (take bool, err error) {
	wrong := func(reason string) error {
		return fmt.Errorf("%s: %s: rename or remove the object, or exclude it", s.objectName(strconv.Quote(o.Key)), reason)
	}
	if err := chosen.Admit(o.Key, o.ETag); err != nil {
		return false, fmt.Errorf("%s: %w", s, err)
	}
	path, below := s.pathOf(o)
	if !below {
		return false, wrong("the listing is of another prefix")
	}
	if dir, ok := markedFolder(path, s.cfg.Files.Rules); ok && o.Size == 0 {
		chosen.AddFolder(cmp.Or(dir, "."))
		return false, nil
	}
	if !chosen.AddFile(path) {
		return false, nil
	}
	if strings.Contains("/"+strings.ToLower(o.Key), registryStorage) {
		return false, fmt.Errorf("%s overlaps the storage of a registry (%s): name the model's own folder",
			s, strings.Trim(registryStorage, "/"))
	}
	if bad, ok := errors.AsType[*model.PathError](model.CheckPath(path)); ok {
		return false, wrong("as a file's path the key " + bad.Reason)
	}
	if o.Unfit != "" {
		return false, fmt.Errorf("%s: %s: %s", s.objectName(o.Key), o.Unfit, excludeAdvice)
	}
	return true, nil
}

// markedFolder returns the folder for which an empty object with this path stands. Web consoles write
// "a/", and Hadoop writes "a_$folder$".
func markedFolder(path string, rules model.Rules) (dir string, ok bool) {
	if dir, ok := strings.CutSuffix(path, "_$folder$"); ok && rules != model.Rules1 {
		return strings.TrimRight(dir, "/"), true
	}
	return strings.TrimRight(path, "/"), path == "" || strings.HasSuffix(path, "/")
}

// checkObject checks that the object has not changed since it was listed, and sets its checksum.
func (s *Source) checkObject(ctx context.Context, options *remote.Options, o *Object) error {
	return s.repeat(ctx, options, o.Key, func(ctx context.Context) error {
		size, checksum, err := s.store.Head(ctx, *o)
		_, isNoFile := errors.AsType[NotFileError](err)
		switch {
		case isNoFile && s.asStored:
			err = nil
		case isNoFile:
			return fmt.Errorf("%w: %s", err, excludeAdvice)
		}
		if err == nil && size != o.Size {
			err = source.ErrChanged
		}
		o.Checksum = checksum
		return err
	})
}
