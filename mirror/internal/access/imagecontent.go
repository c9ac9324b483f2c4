package access

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// maxTaggedBefore is how many of a tag's most recent images nodes can read, including the current one. Nodes may
	// still be reading an older image after the tag has moved.
	maxTaggedBefore = 3
	// maxContents is the maximum number of images whose digest lists are cached. Each list takes a few KB.
	maxContents = 1 << 14
	// maxFirstTable is the largest file table that the mirror reads, in bytes. Nodes do not use larger ones.
	maxFirstTable = 8 << 20
)

// imageHas reports whether d belongs to an image that reference points to, or recently pointed to: its index, one of
// its manifests, or a blob.
func (c *Checker) imageHas(ctx context.Context, repo upstreams.Repository, reference string, d digest.Digest) (bool, error) {
	manifest, err := c.cfg.Manifests.Manifest(ctx, repo, reference)
	if err != nil {
		return false, err
	}
	for _, root := range slices.Backward(c.desired.noteTagged(repo, reference, manifest.Digest)) {
		content, err := c.contentOf(ctx, repo, root)
		if err != nil {
			return false, err
		}
		if content[d] {
			return true, nil
		}
	}
	return false, nil
}

// noteTagged records the digest that a tag points to. It returns the tag's most recent digests, the current one last.
func (d *desiredImages) noteTagged(repo upstreams.Repository, tag string, now digest.Digest) []digest.Digest {
	key := upstreams.Repository{Upstream: repo.Upstream, Name: repo.Name + ":" + tag}
	d.mu.Lock()
	defer d.mu.Unlock()
	roots := slices.DeleteFunc(slices.Clone(d.taggedBefore[key]), func(old digest.Digest) bool { return old == now })
	roots = append(roots, now)
	roots = roots[max(0, len(roots)-maxTaggedBefore):]
	if len(d.taggedBefore) >= maxContents {
		clear(d.taggedBefore)
	}
	d.taggedBefore[key] = roots
	return roots
}

// recentDigests returns what noteTagged has last returned.
func (d *desiredImages) recentDigests(repo upstreams.Repository, tag string) []digest.Digest {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.taggedBefore[upstreams.Repository{Upstream: repo.Upstream, Name: repo.Name + ":" + tag}]
}

// contentOf returns the digests of all manifests and blobs of an image. Manifests that the repository does not have
// are left out, because a repository may have the image for some platforms only.
func (c *Checker) contentOf(ctx context.Context, repo upstreams.Repository, root digest.Digest) (map[digest.Digest]bool, error) {
	key := upstreams.Repository{Upstream: repo.Upstream, Name: repo.Name + "@" + root.String()}
	c.desired.mu.RLock()
	content := c.desired.contents[key]
	c.desired.mu.RUnlock()
	if content != nil {
		return content, nil
	}
	manifest, err := c.cfg.Manifests.ListedManifest(ctx, repo, root)
	if err != nil {
		return nil, err
	}
	content = map[digest.Digest]bool{}
	if err := c.addContent(ctx, repo, manifest, content, manifests.MaxDepth); err != nil {
		return nil, err
	}
	for _, table := range slices.Collect(maps.Keys(content)) {
		if !content[table] {
			if err := c.addMetadata(ctx, repo, table, content); err != nil {
				return nil, err
			}
		}
	}
	c.desired.mu.Lock()
	defer c.desired.mu.Unlock()
	if len(c.desired.contents) >= maxContents {
		clear(c.desired.contents)
	}
	c.desired.contents[key] = content
	return content, nil
}

// addContent adds what a manifest lists. A file table that no manifest lists as a blob is added as false.
func (c *Checker) addContent(ctx context.Context, repo upstreams.Repository, manifest manifests.Manifest, content map[digest.Digest]bool, depth int) error {
	content[manifest.Digest] = true
	listed, err := manifests.Parse(manifest)
	if err != nil || depth == 0 {
		return err
	}
	for _, blob := range listed.Blobs() {
		content[blob.Digest] = true
	}
	if table := listed.FileTable(); table != "" && !content[table] {
		content[table] = false
	}
	for _, desc := range listed.Manifests {
		child, err := c.cfg.Manifests.ListedManifest(ctx, repo, desc.Digest)
		if upstreams.HasStatus(err, http.StatusNotFound) {
			continue
		}
		if err == nil {
			err = c.addContent(ctx, repo, child, content, depth-1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addMetadata adds a file table and the hash layers that it names. Images of release 0.0.1 list
// neither in a manifest. If the table is lost or wrong, nodes read the image as an ordinary one.
func (c *Checker) addMetadata(ctx context.Context, repo upstreams.Repository, table digest.Digest, content map[digest.Digest]bool) error {
	content[table] = true
	layers, err := c.ReadTable(ctx, repo, table, maxFirstTable)
	for _, l := range layers {
		content[l.Hashes] = true
	}
	return err
}

// ReadTable returns the layers of a file table. There are none if it is refused, wrong, or longer than limit.
func (c *Checker) ReadTable(ctx context.Context, repo upstreams.Repository, table digest.Digest, limit int64) ([]model.Layer, error) {
	size, err := c.cfg.Blobs.Stat(ctx, repo, table)
	if upstreams.Refused(err) || err == nil && size > limit {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	blob, err := c.cfg.Blobs.Blob(ctx, repo, table)
	if err != nil {
		return nil, err
	}
	defer blob.Close()
	var raw bytes.Buffer
	if err := blob.CopyRange(ctx, &raw, 0, size); err != nil {
		return nil, err
	}
	layers, _ := model.ParseFileTable(raw.Bytes()) // a wrong table names nothing
	return layers, nil
}
