package manifests

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
)

const (
	// minFileSize is the minimum disk space that a file occupies, in bytes.
	minFileSize = 4 << 10
	// noteUseEvery is the resolution at which a file's last use is recorded. Manifests of desired models are read more
	// often than that.
	noteUseEvery = 2 * time.Minute
)

// limitedFolders limits the size of folders with small files. The least recently used files are removed first.
type limitedFolders struct {
	limit   int64 // bytes
	folders []string

	mu   sync.Mutex
	left int64 // bytes that can be written before the files are counted again
}

// noteWritten is called after a file of size bytes was written. It removes files if there are too many.
func (l *limitedFolders) noteWritten(size int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.left -= max(minFileSize, int64(size))
	if l.left >= 0 {
		return nil
	}
	sum, err := l.removeOldest()
	l.left = l.limit - sum
	return err
}

type fileUse struct {
	name string
	size int64
	used time.Time
}

// removeOldest removes files if they exceed the limit, until a tenth of the limit is free. Without this headroom, the
// next write would cause another scan of all files. It returns the size of the files that are left.
func (l *limitedFolders) removeOldest() (sum int64, err error) {
	files, err := l.list()
	if err != nil {
		return 0, err
	}
	for _, f := range files {
		sum += f.size
	}
	if sum <= l.limit {
		return sum, nil
	}
	slices.SortFunc(files, func(a, b fileUse) int { return cmp.Or(a.used.Compare(b.used), cmp.Compare(a.name, b.name)) })
	for _, f := range files {
		if sum <= l.limit/10*9 {
			break
		}
		if err := disk.Remove(f.name); err != nil {
			return sum, err
		}
		sum -= f.size
	}
	return sum, nil
}

func (l *limitedFolders) list() ([]fileUse, error) {
	var files []fileUse
	for _, folder := range l.folders {
		entries, err := os.ReadDir(folder)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			info, err := e.Info()
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return nil, err
			}
			files = append(files, fileUse{filepath.Join(folder, e.Name()), max(minFileSize, info.Size()), info.ModTime()})
		}
	}
	return files, nil
}

// noteUse records in a file's modification time that the file was used.
func noteUse(name string) {
	if info, err := os.Stat(name); err == nil && time.Since(info.ModTime()) > noteUseEvery {
		_ = os.Chtimes(name, time.Time{}, time.Now()) // if it fails, the file is only removed a little earlier
	}
}
