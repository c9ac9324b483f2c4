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

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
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
// A link is a file with a digest. A bucket also has records, because its lists may lack anything.
type layout struct {
	files  driver.StorageDriver
	bucket *bucketstore.Bucket // the same as files, or nil for a volume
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

func (l layout) blob(d digest.Digest) string { return l.blobFolder(d) + "/data" }

func (l layout) blobFolder(d digest.Digest) string {
	return path.Join(blobsDir, string(d.Algorithm()), d.Encoded()[:2], d.Encoded())
}

// link returns the folder of a link. dir is layersDir or revisionsDir.
func (l layout) link(repository, dir string, d digest.Digest) string {
	return path.Join(l.in(repository, dir), string(d.Algorithm()), d.Encoded())
}

// hasLink reports whether the link in a folder exists.
func (l layout) hasLink(ctx context.Context, folder string) (bool, error) {
	_, err := l.files.GetContent(ctx, folder+"/link")
	return err == nil, unlessMissing(err)
}

// in returns a folder of a repository.
func (l layout) in(repository, dir string) string {
	return path.Join(repositoriesDir, repository, dir)
}

// hasLayer reports whether a repository may send a blob.
func (l layout) hasLayer(ctx context.Context, repository string, d digest.Digest) bool {
	link, err := l.files.GetContent(ctx, l.link(repository, layersDir, d)+"/link")
	return err == nil && string(link) == d.String()
}

// walk visits the folders below dir. In a bucket, that takes one request for 1000 files. A missing
// dir is empty, but a folder that cannot be read must not look so.
func (l layout) walk(ctx context.Context, dir string, visit func(folder string) (enter bool)) error {
	return l.walkFiles(ctx, dir, visit, func(string) {})
}

// walkFiles is walk, and also reports the files of the folders that it enters.
func (l layout) walkFiles(ctx context.Context, dir string, visit func(string) bool, file func(string)) error {
	err := l.files.Walk(ctx, dir, func(found driver.FileInfo) error {
		if !found.IsDir() {
			file(found.Path())
		} else if !visit(found.Path()) {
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
		if found && !referrersTag.MatchString(tag) && !strings.HasSuffix(tag, modelPackSuffix) {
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

// dataFolders is below for blobs or uploads. It adds those that a bucket counts, listed or not.
func (l layout) dataFolders(ctx context.Context, dir string, depth int) ([]string, error) {
	folders, err := l.below(ctx, dir, depth)
	if l.bucket != nil {
		folders = append(folders, l.bucket.Counted(dir)...)
	}
	slices.Sort(folders)
	return slices.Compact(folders), err
}

var linkFolder = regexp.MustCompile(`/(?:` + layersDir + `|` + revisionsDir + `)/(sha\d+)/([0-9a-f]{64,})$`)

// links returns the blobs and manifests that are linked below dirs, by the folders of their links.
// It takes each digest from the folder's name, which saves a request.
func (l layout) links(ctx context.Context, dirs ...string) (links map[string]digest.Digest, err error) {
	links = map[string]digest.Digest{}
	add := func(folder string) (isLink bool) {
		parts := linkFolder.FindStringSubmatch(folder)
		if parts != nil {
			links[folder] = digest.Digest(parts[1] + ":" + parts[2])
		}
		return parts != nil
	}
	visit := func(folder string) bool {
		if l.bucket == nil && add(folder) {
			return false
		}
		return path.Base(folder) != uploadsDir && !strings.HasSuffix(folder, "/"+tagsDir)
	}
	file := func(name string) { // in a bucket, another object can keep the folder of a deleted link
		if folder, isLink := strings.CutSuffix(name, "/link"); isLink {
			add(folder)
		}
	}
	for _, dir := range dirs {
		err = errors.Join(err, l.walkFiles(ctx, dir, visit, file))
	}
	return links, err
}

// listTags returns the tags that a list of the repository shows.
func (l layout) listTags(ctx context.Context, repository string) ([]string, error) {
	tags, err := l.below(ctx, l.in(repository, tagsDir), 1)
	for i, folder := range tags {
		tags[i] = path.Base(folder)
	}
	return tags, err
}

// tags returns what the listed and recorded tags of a repository name, and those in more. The
// digest is "" for a tag that does not exist.
func (l layout) tags(ctx context.Context, repository string, more ...string) (map[string]digest.Digest, error) {
	listed, err := l.listTags(ctx, repository)
	if err != nil {
		return nil, err
	}
	recorded, err := l.contents(ctx, repository)
	if err != nil {
		return nil, err
	}
	tags := map[string]digest.Digest{}
	for _, tag := range slices.Concat(listed, recorded.Tags, more) {
		if _, isRead := tags[tag]; isRead {
			continue
		}
		if tags[tag], err = l.readTag(ctx, repository, tag); err != nil {
			return nil, fmt.Errorf("read the tag %s: %w", tag, err)
		}
	}
	return tags, nil
}

// readTag returns "" if the tag does not exist.
func (l layout) readTag(ctx context.Context, repository, tag string) (digest.Digest, error) {
	raw, err := l.files.GetContent(ctx, path.Join(l.in(repository, tagsDir), tag, currentLink))
	if err != nil {
		return "", unlessMissing(err)
	}
	return digest.Parse(string(raw))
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
		folders = append(folders, l.blobFolder(d))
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

// checkOwner is bucketstore.Bucket.CheckOwner. A volume attaches to one node at a time.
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
