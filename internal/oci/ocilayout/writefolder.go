package ocilayout

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
)

// folderWork is the folder in a layout that has its unfinished blobs.
const folderWork = disk.TempPrefix + "copy"

// checkFolder refuses a folder that has other files than those of a layout.
func checkFolder(dir string) error {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return errors.New("it is a file: write oci-archive:" + dir)
	}
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	isMarker := func(e fs.DirEntry) bool { return e.Name() == ocispec.ImageLayoutFile }
	isOther := func(e fs.DirEntry) bool { return !strings.HasPrefix(e.Name(), ".") && e.Name() != "lost+found" }
	if !slices.ContainsFunc(names, isMarker) && slices.ContainsFunc(names, isOther) {
		return errors.New("it has files, and is not an OCI layout: name a new or empty folder")
	}
	return nil
}

// folderTarget implements target for a folder.
type folderTarget struct {
	dir, work string
	entries   []ocispec.Descriptor
}

func newFolderTarget(dir, work string, entries []ocispec.Descriptor) (target, error) {
	empty, err := json.Marshal(newIndex(nil))
	if err != nil {
		return nil, err
	}
	// oci-layout comes first, so that checkFolder accepts the folder after a crash.
	for _, start := range [][2]string{{ocispec.ImageLayoutFile, layoutFile}, {ocispec.ImageIndexFile, string(empty)}} {
		name := filepath.Join(dir, start[0])
		if _, err = os.Stat(name); errors.Is(err, fs.ErrNotExist) {
			err = disk.WriteFile(name, []byte(start[1]), 0o644)
		}
		if err != nil {
			return nil, err
		}
	}
	_, err = readIndex(folder(dir))
	return folderTarget{dir: dir, work: work, entries: entries}, err
}

func (t folderTarget) open(desc ocispec.Descriptor) (file, error) {
	f, err := folder(t.dir).open(blobName(desc.Digest))
	if err == nil && f.Size() != desc.Size {
		return file{}, errors.Join(fs.ErrInvalid, f.close())
	}
	return f, err
}

func (t folderTarget) write(desc ocispec.Descriptor, fill func(io.Writer) error) error {
	name := filepath.Join(t.dir, filepath.FromSlash(blobName(desc.Digest)))
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(t.work, desc.Digest.Encoded()))
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(name))
}

func (t folderTarget) commit() error {
	index, err := readIndex(folder(t.dir))
	if err != nil {
		return err
	}
	index.Manifests = append(withoutReplaced(index.Manifests, t.entries), t.entries...)
	raw, err := json.Marshal(index)
	if err != nil {
		return err
	}
	if err := disk.SyncDir(filepath.Join(t.dir, ocispec.ImageBlobsDir)); err != nil {
		return err
	}
	return disk.WriteFile(filepath.Join(t.dir, ocispec.ImageIndexFile), raw, 0o644)
}

// Close implements io.Closer.
func (folderTarget) Close() error { return nil }

// withoutReplaced removes the entries from old that have the name of a new one, or no name and its digest.
func withoutReplaced(old, entries []ocispec.Descriptor) []ocispec.Descriptor {
	return slices.DeleteFunc(old, func(o ocispec.Descriptor) bool {
		return slices.ContainsFunc(entries, func(e ocispec.Descriptor) bool {
			return nameOf(o) == nameOf(e) && (nameOf(e) != "" || o.Digest == e.Digest)
		})
	})
}
