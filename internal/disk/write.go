package disk

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// TempPrefix begins the names of files that WriteFile has not finished writing. A process that is killed leaves such
// a file behind; see RemoveUnfinished.
const TempPrefix = ".shoal-tmp-"

// WriteFile atomically replaces the content of the named file. Readers see the old content or the new one, never a
// part. When WriteFile returns, the new content survives a power failure. Several goroutines may write the same file.
func WriteFile(name string, content []byte, mode fs.FileMode) error {
	if err := replace(name, content, mode, true, os.Rename); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// WriteFileNoSync is WriteFile without waiting for the disk. After a power failure the file may have its old content,
// the new content, or none. It is for files that can be made again.
func WriteFileNoSync(name string, content []byte, mode fs.FileMode) error {
	return replace(name, content, mode, false, os.Rename)
}

// WriteFileInMemory is WriteFileNoSync for a disk that may be busy: it does not even begin to write. That makes an
// empty file likelier after a power failure, so the caller syncs the file later.
func WriteFileInMemory(name string, content []byte, mode fs.FileMode) error {
	return replace(name, content, mode, false, RenameInMemory)
}

func replace(name string, content []byte, mode fs.FileMode, sync bool, rename func(from, to string) error) error {
	temp := filepath.Join(filepath.Dir(name), TempPrefix+rand.Text())
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		if err = f.Chmod(mode); CannotChmod(err) { // it only undoes the umask
			err = nil
		}
	}
	if err == nil && sync {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// RemoveUnfinished removes the files in dir that WriteFile left there when its process was killed. Nobody may write
// files in dir at the same time.
func RemoveUnfinished(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), TempPrefix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
