package manifests

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Release 0.0.1 had no accounts: it read everything with the mirror's own credentials. Its tags and
// notes have other names, and it wrote no notes for manifests. The names are hashes, so a file can
// only be converted when somebody asks for it. A converted file is gone, and cannot bring back a
// permission that the registry has withdrawn since. If a conversion fails, the registry is asked.

// convertTag converts the first layout's file of a tag to the file name, and the notes of its image.
func (s Store) convertTag(repo upstreams.Repository, tag, name string) {
	if repo.Account() != upstreams.OwnAccount {
		return
	}
	first := filepath.Join(s.tagsDir, hashOf(repo.Upstream+"/"+repo.Name+":"+tag))
	var known KnownTag
	if err := disk.ReadJSON(first, &known); err == nil {
		s.convertNotes(manifestKey(repo, known.Digest), 0)
		_ = os.Rename(first, name)
	}
}

// convertNotes replaces notes of the first layout with today's. If key is a blob, size is its size.
// If key is a manifest, the notes of everything that it lists are converted too.
func (s Store) convertNotes(key upstreams.ObjectKey, size int64) {
	if key.Repo.Account() != upstreams.OwnAccount {
		return
	}
	s.converting.Lock()
	defer s.converting.Unlock()
	sizes := map[upstreams.ObjectKey]int64{}
	if d, ok := strings.CutPrefix(key.What, "manifest "); ok {
		s.findFirstManifest(key.Repo, digest.Digest(d), sizes, MaxDepth)
	} else {
		s.findFirstNote(key, size, sizes)
	}
	for found, size := range sizes {
		if name, ok := s.readableFile(found); ok && s.addNote(name, strconv.FormatInt(size, 10)) == nil {
			os.Remove(s.firstNote(found))
		}
	}
}

func (s Store) firstNote(blob upstreams.ObjectKey) string {
	return filepath.Join(s.notesDir, hashOf(blob.Repo.Upstream+"/"+blob.Repo.Name+"@"+blob.What))
}

// findFirstNote adds a blob to sizes if the first layout has a note for it.
func (s Store) findFirstNote(blob upstreams.ObjectKey, size int64, sizes map[upstreams.ObjectKey]int64) bool {
	if _, err := os.Stat(s.firstNote(blob)); err != nil {
		return false
	}
	sizes[blob] = size
	return true
}

// findFirstManifest adds a manifest to sizes if the repository has it. The first layout has no notes for
// manifests, so a note for one of its blobs is the proof. For an index, one of its manifests is the proof.
func (s Store) findFirstManifest(repo upstreams.Repository, d digest.Digest, sizes map[upstreams.ObjectKey]int64, depth int) bool {
	if depth == 0 || d.Validate() != nil {
		return false
	}
	manifest, err := s.readManifest(d)
	if err != nil {
		return false
	}
	listed, err := Parse(manifest)
	if err != nil {
		return false
	}
	found := false
	for _, child := range listed.Manifests {
		found = s.findFirstManifest(repo, child.Digest, sizes, depth-1) || found
	}
	for _, blob := range listed.Blobs() {
		found = s.findFirstNote(upstreams.ObjectKey{Repo: repo, What: blob.Digest.String()}, blob.Size, sizes) || found
	}
	if found {
		sizes[manifestKey(repo, d)] = int64(len(manifest.Content))
	}
	return found
}
