package mirror

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
)

// Release 4ace467 had no accounts: it read everything with the mirror's own credentials. Its tags and
// notes have other names, and it wrote no notes for manifests. The names are hashes, so a file can
// only be converted when somebody asks for it. A converted file is gone, and cannot bring back a
// permission that the registry has withdrawn since. If a conversion fails, the registry is asked.

// convertTag converts the first layout's file of a tag to the file name, and the notes of its image.
func (s manifestStore) convertTag(repo Repository, tag, name string) {
	if repo.account != ownAccount {
		return
	}
	first := filepath.Join(s.tagsDir, hashOf(repo.Upstream+"/"+repo.Name+":"+tag))
	var known knownTag
	if raw, err := os.ReadFile(first); err == nil && json.Unmarshal(raw, &known) == nil {
		s.convertNotes(manifestKey(repo, known.Digest), 0)
		_ = os.Rename(first, name)
	}
}

// convertNotes replaces notes of the first layout with today's. If key is a blob, size is its size.
// If key is a manifest, the notes of everything that it lists are converted too.
func (s manifestStore) convertNotes(key objectKey, size int64) {
	if key.repo.account != ownAccount {
		return
	}
	s.converting.Lock()
	defer s.converting.Unlock()
	sizes := map[objectKey]int64{}
	if d, ok := strings.CutPrefix(key.what, "manifest "); ok {
		s.findFirstManifest(key.repo, digest.Digest(d), sizes, maxDepth)
	} else {
		s.findFirstNote(key, size, sizes)
	}
	for found, size := range sizes {
		if name, ok := s.readableFile(found); ok && s.addNote(name, strconv.FormatInt(size, 10)) == nil {
			os.Remove(s.firstNote(found))
		}
	}
}

func (s manifestStore) firstNote(blob objectKey) string {
	return filepath.Join(s.notesDir, hashOf(blob.repo.Upstream+"/"+blob.repo.Name+"@"+blob.what))
}

// findFirstNote adds a blob to sizes if the first layout has a note for it.
func (s manifestStore) findFirstNote(blob objectKey, size int64, sizes map[objectKey]int64) bool {
	if _, err := os.Stat(s.firstNote(blob)); err != nil {
		return false
	}
	sizes[blob] = size
	return true
}

// findFirstManifest adds a manifest to sizes if the repository has it. The first layout has no notes for
// manifests, so a note for one of its blobs is the proof. For an index, one of its manifests is the proof.
func (s manifestStore) findFirstManifest(repo Repository, d digest.Digest, sizes map[objectKey]int64, depth int) bool {
	if depth == 0 || d.Validate() != nil {
		return false
	}
	manifest, err := s.readManifest(d)
	if err != nil {
		return false
	}
	listed, err := parseManifest(manifest)
	if err != nil {
		return false
	}
	found := false
	for _, child := range listed.Manifests {
		found = s.findFirstManifest(repo, child.Digest, sizes, depth-1) || found
	}
	for _, blob := range listed.blobs() {
		found = s.findFirstNote(objectKey{repo, blob.Digest.String()}, blob.Size, sizes) || found
	}
	if found {
		sizes[manifestKey(repo, d)] = int64(len(manifest.Content))
	}
	return found
}
