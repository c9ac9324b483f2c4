package ocilayout

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
)

// checkReplaceable refuses a file that has anything other than earlier versions of entries.
func checkReplaceable(l Location, entries []ocispec.Descriptor) error {
	from, err := openFiles(l)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var index ocispec.Index
	if err == nil {
		index, err = readIndex(from)
		err = errors.Join(err, from.Close())
	}
	if err != nil {
		return errors.New("it exists, and is not a whole OCI archive: delete it, or name another file")
	}
	others := withoutReplaced(index.Manifests, entries)
	if len(others) > 0 {
		return fmt.Errorf("it has other images (%s): delete it, or name another file", listOf(others))
	}
	return nil
}

// archiveTarget implements target for an archive. The place of each file follows from the sizes, so blobs are written in
// parallel. A file's header is written after its content, and marks it as complete.
type archiveTarget struct {
	*os.File
	path   string
	index  []byte
	places map[string]place // by name
	size   int64            // without the blocks that end the archive
}

// place is where a file is in an archive.
type place struct {
	at, size int64 // of the content
	header   []byte
}

func newArchiveTarget(path, work string, blobs, entries []ocispec.Descriptor) (target, error) {
	index, err := json.Marshal(newIndex(entries))
	if err != nil {
		return nil, err
	}
	t := &archiveTarget{path: path, index: index, places: map[string]place{}}
	errs := []error{t.plan(ocispec.ImageLayoutFile, int64(len(layoutFile)))}
	for _, blob := range blobs {
		errs = append(errs, t.plan(blobName(blob.Digest), blob.Size))
	}
	// index.json comes last, so that no other tool finds an image in an archive that is cut off.
	if err := errors.Join(append(errs, t.plan(ocispec.ImageIndexFile, int64(len(index))))...); err != nil {
		return nil, err
	}
	t.File, err = os.OpenFile(filepath.Join(work, "archive"), os.O_CREATE|os.O_RDWR, 0o644)
	return t, err
}

// plan gives a file the next place, unless it has one.
func (t *archiveTarget) plan(name string, size int64) error {
	if _, planned := t.places[name]; planned {
		return nil
	}
	var header bytes.Buffer
	err := tar.NewWriter(&header).WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o644})
	p := place{at: t.size + int64(header.Len()), size: size, header: header.Bytes()}
	t.places[name], t.size = p, p.at+padded(size)
	return err
}

func (t *archiveTarget) open(desc ocispec.Descriptor) (file, error) {
	p := t.places[blobName(desc.Digest)]
	header := make([]byte, len(p.header))
	if _, err := t.ReadAt(header, p.at-int64(len(header))); err != nil || !slices.Equal(header, p.header) {
		return file{}, fs.ErrNotExist
	}
	return file{io.NewSectionReader(t, p.at, p.size), func() error { return nil }}, nil
}

func (t *archiveTarget) write(desc ocispec.Descriptor, fill func(io.Writer) error) error {
	return t.writeFile(blobName(desc.Digest), fill)
}

func (t *archiveTarget) writeFile(name string, fill func(io.Writer) error) error {
	p, planned := t.places[name]
	if !planned {
		return fmt.Errorf("the archive has no place for %s", name)
	}
	if err := fill(io.NewOffsetWriter(t, p.at)); err != nil {
		return err
	}
	if _, err := t.WriteAt(make([]byte, padded(p.size)-p.size), p.at+p.size); err != nil {
		return err
	}
	_, err := t.WriteAt(p.header, p.at-int64(len(p.header)))
	return err
}

func (t *archiveTarget) commit() error {
	for name, content := range map[string][]byte{ocispec.ImageLayoutFile: []byte(layoutFile), ocispec.ImageIndexFile: t.index} {
		if err := t.writeFile(name, func(w io.Writer) error {
			_, err := w.Write(content)
			return err
		}); err != nil {
			return err
		}
	}
	_, err := t.WriteAt(make([]byte, 2*tarBlock), t.size)
	if err := errors.Join(err, t.Truncate(t.size+2*tarBlock), t.Sync(), t.Close()); err != nil {
		return err
	}
	if err := os.Rename(t.Name(), t.path); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(t.path))
}
