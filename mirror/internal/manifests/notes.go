package manifests

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/mirror/internal/background"
)

// Notes are the small files of the shared endpoint, in a folder of limited size. Its clients choose what is noted, so
// they do not share the limit of a Store. Any note may be lost or cut short. One that the disk refuses stays in memory.
type Notes struct {
	dir    string
	folder *limitedFolders
	writer *background.Files
	log    *slog.Logger
}

// NewNotes returns the notes in dir, which take up to limit bytes.
func NewNotes(dir string, limit int64, writer *background.Files, log *slog.Logger) Notes {
	return Notes{dir, &limitedFolders{limit: limit, folders: []string{dir}}, writer, log}
}

func (n Notes) path(name string) string { return filepath.Join(n.dir, hashOf(name)) }

// Read returns nil if there is no such note.
func (n Notes) Read(name string) []byte {
	content, err := n.writer.Read(n.path(name))
	if err == nil {
		noteUse(n.path(name))
	}
	return content
}

// Save replaces a note.
func (n Notes) Save(name string, content []byte) {
	if bytes.Equal(n.Read(name), content) {
		return
	}
	err := errors.Join(os.MkdirAll(n.dir, 0o700), n.writer.WriteUnsynced(n.path(name), content), n.folder.noteWritten(len(content)))
	if err != nil {
		n.log.Debug("cannot save a note of the shared endpoint", slog.Any("error", err)) // the mirror reports its disk
	}
}

// Remove removes a note if it exists.
func (n Notes) Remove(name string) {
	if n.Read(name) == nil {
		return
	}
	if err := n.writer.Remove(n.path(name)); err != nil {
		n.log.Error("cannot delete a note of the shared endpoint; it counts again after a restart", slog.Any("error", err))
	}
}
