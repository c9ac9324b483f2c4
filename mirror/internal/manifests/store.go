package manifests

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Store keeps manifests, the last known digests of tags, and notes about who may read what. Its size is
// limited. The least recently used files are removed first.
//
//	manifests/<sha256>       a line with the media type, then the content
//	tags/<sha256 of name>    where a tag leads, in JSON
//	blobs/<sha256 of name>   a note. Either a repository let an account read a blob or a manifest, whose size the file
//	                         contains. Or a registry sent a whole blob, and the file is empty.
type Store struct {
	manifestsDir, tagsDir, notesDir string

	files *limitedFolders // manifests and tags
	notes *limitedFolders
	// writer writes all files. Notes are never synced: if one is lost, the registry is asked.
	writer *background.Files

	converting *sync.Mutex // see firstlayout.go
}

// OpenStore opens the store in dir. It uses up to limit bytes: half for manifests and tags, half for notes. The store
// can be used after an error, too.
func OpenStore(dir string, limit int64, writer *background.Files) (Store, error) {
	s := Store{manifestsDir: filepath.Join(dir, "manifests"), tagsDir: filepath.Join(dir, "tags"), notesDir: filepath.Join(dir, "blobs")}
	s.files = &limitedFolders{limit: limit / 2, folders: []string{s.manifestsDir, s.tagsDir}}
	s.notes = &limitedFolders{limit: limit / 2, folders: []string{s.notesDir}}
	s.writer, s.converting = writer, new(sync.Mutex)
	return s, s.MakeFolders()
}

// MakeFolders creates the store's folders, also if something has removed them.
func (s Store) MakeFolders() error {
	return errors.Join(os.MkdirAll(s.manifestsDir, 0o700), os.MkdirAll(s.tagsDir, 0o700), os.MkdirAll(s.notesDir, 0o700))
}

// readManifest returns a stored manifest. The error is fs.ErrNotExist if there is none, or if it is damaged.
func (s Store) readManifest(d digest.Digest) (Manifest, error) {
	name := filepath.Join(s.manifestsDir, d.Encoded())
	raw, err := s.writer.Read(name)
	if err != nil {
		return Manifest{}, err
	}
	noteUse(name)
	mediaType, content, ok := bytes.Cut(raw, []byte("\n"))
	if !ok || digest.FromBytes(content) != d {
		return Manifest{}, fmt.Errorf("manifest %s is damaged: %w", d, fs.ErrNotExist)
	}
	return Manifest{MediaType: string(mediaType), Digest: d, Content: content}, nil
}

func (s Store) saveManifest(m Manifest) {
	s.saveFile(filepath.Join(s.manifestsDir, m.Digest.Encoded()), append([]byte(m.MediaType+"\n"), m.Content...))
}

func (s Store) saveFile(name string, content []byte) {
	s.writer.Write(name, content, func() error { return s.files.noteWritten(len(content)) })
}

// KnownTag records the digest that a tag pointed to when upstream was last asked.
type KnownTag struct {
	Repository upstreams.Repository `json:"source"`
	Tag        string               `json:"tag"`
	Digest     digest.Digest        `json:"digest"`
	Checked    time.Time            `json:"checked"`
}

// ReadTag returns what is known about a tag. The error is fs.ErrNotExist if nothing is known.
func (s Store) ReadTag(repo upstreams.Repository, tag string) (KnownTag, error) {
	name, ok := s.tagFile(repo, tag)
	if !ok {
		return KnownTag{}, fs.ErrNotExist
	}
	raw, err := s.writer.Read(name)
	if errors.Is(err, fs.ErrNotExist) {
		s.convertTag(repo, tag, name)
		raw, err = s.writer.Read(name)
	}
	if err != nil {
		return KnownTag{}, err
	}
	noteUse(name)
	var known KnownTag
	if err := json.Unmarshal(raw, &known); err != nil || known.Digest.Validate() != nil {
		return KnownTag{}, fmt.Errorf("tag %s is damaged: %w", tag, fs.ErrNotExist)
	}
	return known, nil
}

// SaveTag records where a tag leads.
func (s Store) SaveTag(known KnownTag) error {
	name, ok := s.tagFile(known.Repository, known.Tag)
	if !ok {
		return nil
	}
	raw, err := json.Marshal(known)
	if err != nil {
		return err
	}
	s.saveFile(name, raw)
	return nil
}

func (s Store) deleteTag(repo upstreams.Repository, tag string) error {
	name, ok := s.tagFile(repo, tag)
	if !ok {
		return nil
	}
	return s.writer.Remove(name)
}

// tagFile returns the file for what an account knows about a tag. ok is false for Pods, about which nothing is
// written to disk.
func (s Store) tagFile(repo upstreams.Repository, tag string) (name string, ok bool) {
	by, ok := repo.Account().NameOnDisk()
	return filepath.Join(s.tagsDir, hashOf(by+" "+repo.Upstream+"/"+repo.Name+":"+tag)), ok
}

// NoteReadable notes that a repository let its account read a blob or a manifest. The mirror relies on the note while
// upstream is down.
func (s Store) noteReadable(key upstreams.ObjectKey, size int64) error {
	name, ok := s.readableFile(key)
	if !ok {
		return nil
	}
	return s.addNote(name, strconv.FormatInt(size, 10))
}

// WasReadable reports whether the account has read the object before, and was not refused since. The size must
// be the same as then: otherwise the account got something else, such as a login page.
func (s Store) WasReadable(key upstreams.ObjectKey, size int64) bool {
	name, ok := s.readableFile(key)
	if !ok || s.hasNote(name, strconv.FormatInt(size, 10)) {
		return ok
	}
	s.convertNotes(key, size)
	return s.hasNote(name, strconv.FormatInt(size, 10))
}

func (s Store) forgetReadable(key upstreams.ObjectKey) error {
	name, ok := s.readableFile(key)
	if !ok {
		return nil
	}
	s.convertNotes(key, 0) // otherwise a note of the first layout would bring the permission back
	return s.writer.Remove(name)
}

// readableFile returns the path of the note for an object. ok is false for Pods, about which nothing is written to
// disk.
func (s Store) readableFile(key upstreams.ObjectKey) (name string, ok bool) {
	by, ok := key.Repo.Account().NameOnDisk()
	return filepath.Join(s.notesDir, hashOf(by+" "+key.Repo.Upstream+"/"+key.Repo.Name+" "+key.What)), ok
}

// NoteSentBlob notes that a registry has sent a whole blob.
func (s Store) NoteSentBlob(upstream string, d digest.Digest) error {
	return s.addNote(s.sentFile(upstream, d), "")
}

// HasSentBlob reports whether a registry has ever sent a whole blob.
func (s Store) HasSentBlob(upstream string, d digest.Digest) bool {
	return s.hasNote(s.sentFile(upstream, d), "")
}

func (s Store) sentFile(upstream string, d digest.Digest) string {
	return filepath.Join(s.notesDir, hashOf("whole "+upstream+"@"+d.String()))
}

func (s Store) addNote(name, content string) error {
	if s.hasNote(name, content) {
		return nil
	}
	return errors.Join(s.writer.WriteUnsynced(name, []byte(content)), s.notes.noteWritten(len(content)))
}

func (s Store) hasNote(name, content string) bool {
	if found, err := s.writer.Read(name); err != nil || string(found) != content {
		return false
	}
	noteUse(name)
	return true
}

func hashOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:])
}
