package sources

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// volume is a folder in the volume of a PersistentVolumeClaim.
type volume struct {
	*folder.Source
	claim string
}

// openVolume opens the source's folder in its volume, which is mounted at mount.
func openVolume(s *v1alpha1.ModelSource, files source.Globs, mount string) (publish.Source, error) {
	if mount == "" {
		return nil, problem.New("only a packing Job can read a volume").Advise(problem.Helm,
			"set hub.packer=job in the values of Shoal's chart (--packer=job of the controller)")
	}
	v := &volume{claim: s.PVC.ClaimName}
	mount, err := filepath.EvalSymlinks(mount)
	if err != nil {
		return nil, err
	}
	named := filepath.Join(mount, filepath.FromSlash(string(s.PVC.Path)))
	root, err := filepath.EvalSymlinks(named)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s has no folder %q: check path", v, s.PVC.Path)
	case err != nil:
		return nil, v.explain(err)
	case root != mount && !strings.HasPrefix(root, mount+string(filepath.Separator)):
		return nil, fmt.Errorf("%s: %q is a link out of the volume: use a folder in the volume", v, s.PVC.Path)
	}
	if v.Source, err = folder.Open(named, folder.Config{Within: mount, Files: files}); err != nil {
		return nil, v.explain(err)
	}
	return v, nil
}

// String implements fmt.Stringer.
func (v *volume) String() string { return "the volume of the claim " + v.claim }

func (v *volume) explain(err error) error {
	if err != nil && errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%s: %w: packing Jobs run as another user, so make the files readable for everybody (chmod -R a+rX)", v, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", v, err)
	}
	return nil
}

// List implements publish.Source.
func (v *volume) List(ctx context.Context) ([]model.File, error) {
	files, err := v.Source.List(ctx)
	if err == nil && len(files) == 0 {
		err = errors.New("there is no file in the folder that include and exclude choose: check these patterns, path, and whether it is the right claim")
	}
	return files, v.explain(err)
}

// Open implements publish.Source.
func (v *volume) Open(
	ctx context.Context, name string, offset int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	r, err := v.Source.Open(ctx, name, offset, caller)
	return r, v.explain(err)
}

// OpenHead opens a file for publish.Check.
func (v *volume) OpenHead(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := v.Source.OpenHead(ctx, name)
	return r, v.explain(err)
}
