package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/stream"
)

// surveyResult describes the files of an unpacked model, to notice changes.
type surveyResult struct {
	stamp    string  // hash of the names, sizes and modification times
	sum      string  // hash of the names and contents; "" if the files were not read
	ownBytes int64   // disk space of the files that are not layers
	files    listing // nil if there are more than maxListed
}

// maxListed limits the listing of an unpacked model to about 10 MB of memory. Damage of a larger model is noticed by its
// stamp, which cannot name the file.
const maxListed = 50_000

// list adds an entry to the listing. Everybody must be able to read it.
func (r *surveyResult) list(name string, entry fileStat) {
	if len(r.files) >= maxListed {
		r.files = nil
	}
	if r.files == nil {
		return
	}
	entry.mode = entry.kind() | entry.mode&0o111 | 0o444
	if entry.kind() == unix.S_IFDIR {
		entry = readOnlyDir
	}
	r.files[filepath.Clean("."+name)] = entry
}

// inode identifies a file on this disk, independent of its names.
type inode struct{ device, number uint64 }

func inodeOf(st *unix.Stat_t) inode { return inode{uint64(st.Dev), st.Ino} } //nolint:unconvert // the type depends on the architecture

// layerFiles maps the inode of each layer's file to the number of the layer, starting at 1.
func (s *Store) layerFiles(layers []Key) map[inode]int {
	files := map[inode]int{}
	for i, key := range layers {
		var st unix.Stat_t
		if err := unix.Stat(filepath.Join(s.blobsDir, key.dir(), "data"), &st); err == nil {
			files[inodeOf(&st)] = i + 1
		}
	}
	return files
}

// surveyFiles describes the files below dir. If read is not nil, it also reads them. It does not read
// files that are links to a layer, because layers are verified separately.
func (s *Store) surveyFiles(ctx context.Context, dir string, layers []Key, read fileHasher) (surveyResult, error) {
	ofLayer := s.layerFiles(layers)
	sums := map[inode]uint32{} // checksums of files with several hard links, so that each file is read once
	stamp, sum := sha256.New(), sha256.New()
	found := surveyResult{files: listing{}}
	err := filepath.WalkDir(dir, func(at string, e fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(at, &st); err != nil {
			return &fs.PathError{Op: "lstat", Path: at, Err: err}
		}
		name, is := at[len(dir):], fmt.Sprint(e.Type())
		found.list(name, statOf(&st))
		if e.Type() == fs.ModeSymlink {
			if is, err = os.Readlink(at); err != nil {
				return err
			}
		}
		fmt.Fprintf(io.MultiWriter(stamp, sum), "%q %q", name, is)
		if !e.Type().IsRegular() {
			return nil
		}
		file := inodeOf(&st)
		if layer := ofLayer[file]; layer > 0 {
			fmt.Fprintf(io.MultiWriter(stamp, sum), " layer %d", layer)
			return nil
		}
		fmt.Fprintf(stamp, " %d %d", st.Size, st.Mtim.Nano())
		crc, seen := sums[file]
		if !seen {
			found.ownBytes += st.Blocks * 512
			if read != nil {
				if crc, err = checksumFile(ctx, read, at, st.Size); err != nil {
					return err
				}
			}
		}
		if st.Nlink > 1 {
			sums[file] = crc
		}
		fmt.Fprintf(sum, " %d %d", st.Size, crc)
		return nil
	})
	found.stamp = hex.EncodeToString(stamp.Sum(nil))
	if read != nil {
		found.sum = hex.EncodeToString(sum.Sum(nil))
	}
	return found, err
}

// checksumFile returns the CRC32C of a file. That is enough to notice disk corruption, and needs less CPU than a
// sha256.
func checksumFile(ctx context.Context, read fileHasher, path string, size int64) (uint32, error) {
	crc := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	err := read(ctx, crc, path, size)
	return crc.Sum32(), err
}

// fileHasher writes the content of a file to a hash.
type fileHasher func(ctx context.Context, hash io.Writer, path string, size int64) error

// hashFile is the fileHasher that reads through the page cache.
func (s *Store) hashFile(ctx context.Context, hash io.Writer, path string, _ int64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := s.buffers.get()
	defer s.buffers.put(buf)
	_, err = io.CopyBuffer(onlyWriter{hash}, stream.WithContext(ctx, f), buf)
	return err
}
