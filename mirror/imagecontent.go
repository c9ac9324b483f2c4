package mirror

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/model"
)

const (
	// maxTaggedBefore is how many of a tag's most recent images nodes can read, including the current one. Nodes may
	// still be reading an older image after the tag has moved.
	maxTaggedBefore = 3
	// maxContents is the maximum number of images whose digest lists are cached. Each list takes a few KB.
	maxContents = 1 << 14
	// maxDepth is how many manifests can lead to a blob: an index of indexes of images.
	maxDepth = 3
	// maxFirstTable is the largest file table that the mirror reads, in bytes. Nodes do not use larger ones.
	maxFirstTable = 8 << 20
)

// imageHas reports whether d belongs to an image that reference points to, or recently pointed to: its index, one of
// its manifests, or a blob.
func (m *Mirror) imageHas(ctx context.Context, repo Repository, reference string, d digest.Digest) (bool, error) {
	manifest, err := m.Manifest(ctx, repo, reference)
	if err != nil {
		return false, err
	}
	for _, root := range slices.Backward(m.desired.noteTagged(repo, reference, manifest.Digest)) {
		content, err := m.contentOf(ctx, repo, root)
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
func (d *desiredImages) noteTagged(repo Repository, tag string, now digest.Digest) []digest.Digest {
	key := Repository{Upstream: repo.Upstream, Name: repo.Name + ":" + tag}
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

// contentOf returns the digests of all manifests and blobs of an image. Manifests that the repository does not have
// are left out, because a repository may have the image for some platforms only.
func (m *Mirror) contentOf(ctx context.Context, repo Repository, root digest.Digest) (map[digest.Digest]bool, error) {
	key := Repository{Upstream: repo.Upstream, Name: repo.Name + "@" + root.String()}
	m.desired.mu.RLock()
	content := m.desired.contents[key]
	m.desired.mu.RUnlock()
	if content != nil {
		return content, nil
	}
	manifest, err := m.listedManifest(ctx, repo, root)
	if err != nil {
		return nil, err
	}
	content = map[digest.Digest]bool{}
	if err := m.addContent(ctx, repo, manifest, content, maxDepth); err != nil {
		return nil, err
	}
	for _, table := range slices.Collect(maps.Keys(content)) {
		if !content[table] {
			if err := m.addMetadata(ctx, repo, table, content); err != nil {
				return nil, err
			}
		}
	}
	m.desired.mu.Lock()
	defer m.desired.mu.Unlock()
	if len(m.desired.contents) >= maxContents {
		clear(m.desired.contents)
	}
	m.desired.contents[key] = content
	return content, nil
}

// addContent adds what a manifest lists. A file table that no manifest lists as a blob is added as false.
func (m *Mirror) addContent(ctx context.Context, repo Repository, manifest Manifest, content map[digest.Digest]bool, depth int) error {
	content[manifest.Digest] = true
	listed, err := parseManifest(manifest)
	if err != nil || depth == 0 {
		return err
	}
	for _, blob := range listed.blobs() {
		content[blob.Digest] = true
	}
	if table := listed.fileTable(); table != "" && !content[table] {
		content[table] = false
	}
	for _, desc := range listed.Manifests {
		child, err := m.listedManifest(ctx, repo, desc.Digest)
		if hasStatus(err, http.StatusNotFound) {
			continue
		}
		if err == nil {
			err = m.addContent(ctx, repo, child, content, depth-1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addMetadata adds a file table and the hash layers that it names. Images of release 4ace467 list
// neither in a manifest. If the table is lost or wrong, nodes read the image as an ordinary one.
func (m *Mirror) addMetadata(ctx context.Context, repo Repository, table digest.Digest, content map[digest.Digest]bool) error {
	content[table] = true
	size, err := m.Stat(ctx, repo, table)
	if refused(err) || err == nil && size > maxFirstTable {
		return nil
	}
	if err != nil {
		return err
	}
	blob, err := m.Blob(ctx, repo, table)
	if err != nil {
		return err
	}
	defer blob.Close()
	var raw bytes.Buffer
	if err := blob.CopyRange(ctx, &raw, 0, size); err != nil {
		return err
	}
	layers, _ := model.ParseFileTable(raw.Bytes()) // a wrong table names nothing
	for _, l := range layers {
		content[l.Hashes] = true
	}
	return nil
}
