package server

import (
	"context"
	"maps"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
)

// These methods use the records of a bucket, and keep them right during deletions. A volume needs
// none: a file system reads the whole folder or fails.

// evidence is bucketstore.Bucket.Evidence, for something that has no listed user.
func (l layout) evidence(ctx context.Context, folder string) (bucketstore.Evidence, error) {
	if l.bucket == nil {
		return bucketstore.Recorded, nil
	}
	return l.bucket.Evidence(ctx, folder)
}

// contents returns what a repository may have besides what its lists show.
func (l layout) contents(ctx context.Context, repository string) (bucketstore.Contents, error) {
	if l.bucket == nil {
		return bucketstore.Contents{}, nil
	}
	return l.bucket.Contents(ctx, repository)
}

// rememberTag adds a tag to contents.
func (l layout) rememberTag(ctx context.Context, repository, tag string) error {
	if l.bucket == nil {
		return nil
	}
	return l.bucket.Remember(ctx, repository, bucketstore.Contents{Tags: []string{tag}})
}

// deleteFile deletes a file, if it exists.
func (l layout) deleteFile(ctx context.Context, name string) error {
	if l.bucket == nil {
		return unlessMissing(l.files.Delete(ctx, name))
	}
	return l.bucket.DeleteFiles(ctx, name)
}

// deleteGarbage deletes a part of a repository; Server.links is locked.
func (l layout) deleteGarbage(ctx context.Context, repository string, g garbage) error {
	folders := slices.Clone(g.uploads)
	for _, tag := range g.tags {
		folders = append(folders, path.Join(l.in(repository, tagsDir), tag))
	}
	for _, folder := range folders {
		if err := l.files.Delete(ctx, folder); unlessMissing(err) != nil {
			return err
		}
	}
	manifests, layers := map[string]digest.Digest{}, map[string]digest.Digest{}
	for folder, d := range g.links {
		if folder == l.link(repository, revisionsDir, d) {
			manifests[folder] = d
		} else {
			layers[folder] = d
		}
	}
	if err := l.unlink(ctx, manifests); err != nil { // first: they must not outlast their layers
		return err
	}
	if err := l.unlink(ctx, layers); err != nil || l.bucket == nil {
		return err
	}
	deleted := bucketstore.Contents{Tags: g.tags, Manifests: slices.Collect(maps.Values(manifests))}
	return l.bucket.Forget(ctx, repository, deleted)
}

func (l layout) unlink(ctx context.Context, links map[string]digest.Digest) error {
	if l.bucket != nil {
		return l.bucket.Unlink(ctx, links)
	}
	for folder := range links {
		if err := l.files.Delete(ctx, folder); unlessMissing(err) != nil {
			return err
		}
	}
	return nil
}

// deleteEmptyFolders deletes what is left of a repository without content. A bucket has no folders.
func (l layout) deleteEmptyFolders(ctx context.Context, repository string) error {
	if l.bucket != nil {
		return nil
	}
	for _, dir := range []string{uploadsDir, manifestsDir, layersDir} {
		if err := l.files.Delete(ctx, l.in(repository, dir)); unlessMissing(err) != nil {
			return err
		}
	}
	nested, err := l.files.List(ctx, l.in(repository, ""))
	if err != nil || len(nested) > 0 {
		return unlessMissing(err)
	}
	return l.files.Delete(ctx, l.in(repository, ""))
}
