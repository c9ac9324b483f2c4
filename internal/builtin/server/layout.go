package server

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin/bucket"
)

// layout is the registry's folder in a volume or a bucket. distribution describes its part in
// registry/storage/paths.go:
//
//	reservations/
//	docker/registry/v2/blobs/ALGORITHM/HE/HEX/data     the content of all repositories, once
//	docker/registry/v2/repositories/NAME/
//	    _layers/ALGORITHM/HEX/link                     the blobs that the repository may send
//	    _manifests/revisions/ALGORITHM/HEX/link        the same for manifests
//	    _manifests/tags/TAG/current/link
//	    _uploads/ID/data
//
// A link is a file with a digest.
type layout struct {
	files  driver.StorageDriver
	bucket *bucket.Bucket // the same as files, or nil for a volume
}

const (
	reservationsDir = "/reservations"
	blobsDir        = "/docker/registry/v2/blobs"
	repositoriesDir = "/docker/registry/v2/repositories"

	layersDir    = "_layers"
	manifestsDir = "_manifests"
	revisionsDir = manifestsDir + "/revisions"
	tagsDir      = manifestsDir + "/tags"
	uploadsDir   = "_uploads"
	// currentLink is in the folder of a tag.
	currentLink = "current/link"
)

func (l layout) blob(d digest.Digest) string {
	return path.Join(blobsDir, string(d.Algorithm()), d.Encoded()[:2], d.Encoded(), "data")
}

// in returns a folder of a repository.
func (l layout) in(repository, dir string) string {
	return path.Join(repositoriesDir, repository, dir)
}

// hasLayer reports whether a repository may send a blob.
func (l layout) hasLayer(ctx context.Context, repository string, d digest.Digest) bool {
	link, err := l.files.GetContent(ctx, path.Join(l.in(repository, layersDir), string(d.Algorithm()), d.Encoded(), "link"))
	return err == nil && string(link) == d.String()
}

// walk visits the folders below dir. In a bucket, that takes one request for 1000 files. A missing
// dir is empty, but a folder that cannot be read must not look so.
func (l layout) walk(ctx context.Context, dir string, visit func(folder string) (enter bool)) error {
	err := l.files.Walk(ctx, dir, func(found driver.FileInfo) error {
		if found.IsDir() && !visit(found.Path()) {
			return driver.ErrSkipDir
		}
		return nil
	})
	if missing, ok := errors.AsType[driver.PathNotFoundError](err); ok && missing.Path == dir {
		return nil
	}
	return err
}

// repositories returns the names of all repositories. Names may be nested, such as a/b and a/b/c.
func (l layout) repositories(ctx context.Context) (names []string, err error) {
	err = l.walk(ctx, repositoriesDir, func(folder string) bool {
		name, _, found := strings.Cut(strings.TrimPrefix(folder, repositoriesDir+"/"), "/_")
		if found {
			names = append(names, name)
		}
		return !found
	})
	return slices.Compact(names), err
}

// images returns builtin.Images.Names.
func (l layout) images(ctx context.Context) (names []string, err error) {
	err = l.walk(ctx, repositoriesDir, func(folder string) bool {
		name, tag, found := strings.Cut(strings.TrimPrefix(folder, repositoriesDir+"/"), "/"+tagsDir+"/")
		if found && subjectOf(tag) == "" && !strings.HasSuffix(tag, modelPackSuffix) {
			names = append(names, name+":"+tag)
		}
		_, inside, _ := strings.Cut(folder, "/_")
		return strings.HasPrefix(tagsDir, "_"+inside)
	})
	return names, err
}

// below returns the folders that are depth levels below dir.
func (l layout) below(ctx context.Context, dir string, depth int) (folders []string, err error) {
	err = l.walk(ctx, dir, func(folder string) bool {
		if strings.Count(strings.TrimPrefix(folder, dir), "/") < depth {
			return true
		}
		folders = append(folders, folder)
		return false
	})
	return folders, err
}

var linkFolder = regexp.MustCompile(`/(?:` + layersDir + `|` + revisionsDir + `)/(sha\d+)/([0-9a-f]{64,})$`)

// links returns the blobs and manifests that are linked below dirs, by the folders of their links.
// It takes each digest from the folder's name, which saves a request.
func (l layout) links(ctx context.Context, dirs ...string) (links map[string]digest.Digest, err error) {
	links = map[string]digest.Digest{}
	visit := func(folder string) bool {
		parts := linkFolder.FindStringSubmatch(folder)
		if parts != nil {
			links[folder] = digest.Digest(parts[1] + ":" + parts[2])
		}
		return parts == nil && path.Base(folder) != uploadsDir && !strings.HasSuffix(folder, "/"+tagsDir)
	}
	for _, dir := range dirs {
		err = errors.Join(err, l.walk(ctx, dir, visit))
	}
	return links, err
}

// tags returns what the tags of a repository name, by their folders. The digest is "" if a crash has
// left a folder without its link.
func (l layout) tags(ctx context.Context, repository string) (map[string]digest.Digest, error) {
	folders, err := l.below(ctx, l.in(repository, tagsDir), 1)
	if err != nil {
		return nil, err
	}
	links := make(map[string]digest.Digest, len(folders))
	for _, folder := range folders {
		raw, err := l.files.GetContent(ctx, path.Join(folder, currentLink))
		if isMissing(err) {
			links[folder] = ""
			continue
		}
		if err == nil {
			links[folder], err = digest.Parse(string(raw))
		}
		if err != nil {
			return nil, fmt.Errorf("read the link in %s: %w", folder, err)
		}
	}
	return links, nil
}

// bytesOf returns the size of the blobs and unfinished uploads of a repository.
func (l layout) bytesOf(ctx context.Context, repository string) (sum int64, err error) {
	links, err := l.links(ctx, l.in(repository, layersDir))
	if err != nil {
		return 0, err
	}
	folders, err := l.below(ctx, l.in(repository, uploadsDir), 1)
	if err != nil {
		return 0, err
	}
	for _, d := range links {
		folders = append(folders, path.Dir(l.blob(d)))
	}
	for _, folder := range folders {
		size, err := l.sizeOf(ctx, folder)
		if err != nil {
			return 0, err
		}
		sum += size
	}
	return sum, nil
}

// sizeOf returns the size of the blob or upload in a folder, or 0: an upload may just have ended.
func (l layout) sizeOf(ctx context.Context, folder string) (int64, error) {
	if l.bucket != nil {
		return l.bucket.Size(folder + "/data"), nil
	}
	info, err := l.files.Stat(ctx, folder+"/data")
	if err != nil {
		return 0, unlessMissing(err)
	}
	return info.Size(), nil
}

// checkOwner is bucket.Bucket.CheckOwner. A volume attaches to one node at a time.
func (l layout) checkOwner(ctx context.Context) error {
	if l.bucket == nil {
		return nil
	}
	return l.bucket.CheckOwner(ctx)
}

func isMissing(err error) bool { return errors.As(err, new(driver.PathNotFoundError)) }

func unlessMissing(err error) error {
	if isMissing(err) {
		return nil
	}
	return err
}
