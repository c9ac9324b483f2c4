package images

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model/publish"
	"github.com/shoal-project/shoal/model/source"
	"github.com/shoal-project/shoal/model/source/bucket"
	"github.com/shoal-project/shoal/model/source/folder"
	"github.com/shoal-project/shoal/model/source/modelhub"
	"github.com/shoal-project/shoal/model/source/oss"
	"github.com/shoal-project/shoal/model/source/remote"
	"github.com/shoal-project/shoal/model/source/s3"
)

// sourceFlags say how a source is read, and which of its files are packed.
type sourceFlags struct {
	endpoint, region string
	insecure         bool
	files            source.Globs
}

func (f *sourceFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.endpoint, "oss-endpoint", "", "OSS endpoint, with HTTPS unless it begins with http:// (default: the public endpoint of the region)")
	flags.StringVar(&f.region, "oss-region", "", "region of the OSS bucket, such as cn-hangzhou (default: that of the endpoint)")
	flags.BoolVar(&f.insecure, "oss-insecure", false, "allow an OSS endpoint with http://")
	flags.StringSliceVar(&f.files.Include, "include", nil, "pack only files that match a glob: by name in any folder (\"*.safetensors\"), or by path (\"original/**\")")
	flags.StringSliceVar(&f.files.Exclude, "exclude", nil, "do not pack files and folders that match a glob")
}

// openSource is a source that has been opened. It has either files to pack, or an image to copy.
type openSource struct {
	files publish.Source
	image *registry.Repository // of an image that Pods can mount as it is
	close func()
}

// open opens a folder, or the URL of a bucket, of a model on a model hub, or of an image. It stores checksums of a folder's
// files below state.
func (f *sourceFlags) open(ctx context.Context, name, state string, t *transferDisplay) (openSource, error) {
	objects := bucket.Config{Files: f.files, Options: remote.Options{Log: t.log}}
	scheme, rest, _ := strings.Cut(name, "://")
	switch scheme {
	case "s3":
		return withClose(s3.FromURL(name, objects))
	case "oss":
		var err error
		if objects.Bucket, objects.Path, err = bucket.ParseURL(scheme, name); err != nil {
			return openSource{}, err
		}
		return withClose(oss.New(oss.Config{Config: objects, Endpoint: f.endpoint, Region: f.region, Insecure: f.insecure, Credentials: oss.FromEnv}))
	case "oci":
		return f.openImage(ctx, rest, t)
	}
	if modelhub.IsURL(name) {
		return withClose(modelhub.FromURL(name, modelhub.Config{Files: f.files, Options: remote.Options{Log: t.log}}))
	}
	dir, err := folder.Open(name, folder.Config{Files: f.files, StateDir: filepath.Join(state, "checksums"), Log: t.log})
	return openSource{files: dir, close: func() {}}, err
}

// withClose returns an openSource that closes the connections of s.
func withClose[S interface {
	publish.Source
	Close()
}](s S, err error) (openSource, error) {
	if err != nil {
		return openSource{}, err
	}
	return openSource{files: s, close: s.Close}, nil
}

// openImage opens an image. If Pods cannot mount it, the result has its files instead.
func (f *sourceFlags) openImage(ctx context.Context, reference string, t *transferDisplay) (openSource, error) {
	if len(f.files.Include)+len(f.files.Exclude) > 0 {
		return openSource{}, errors.New("--include and --exclude do not work for an image: remove them")
	}
	repo, err := new(registryFlags).openImage(ctx, reference, t)
	if err != nil {
		return openSource{}, err
	}
	files, err := publish.OpenImageSource(ctx, repo, repo.Reference.Reference)
	switch {
	case err != nil:
		repo.Close()
		return openSource{}, err
	case files == nil:
		return openSource{image: repo, close: repo.Close}, nil
	}
	return openSource{files: files, close: func() {
		files.Close()
		repo.Close()
	}}, nil
}
