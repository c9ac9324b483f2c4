package store

import (
	"container/list"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"
)

// fileCache keeps files open: those in use, and the most recently used others. Without it, a model with many files
// would need a file descriptor for each of them.
type fileCache struct {
	limit int

	mu     sync.Mutex
	byPath map[string]*list.Element
	recent *list.List // the *openFile values, the most recently used first
	closed bool
}

// openFile is a file of the cache. It is only read and written with ReadAt and WriteAt, because several goroutines use
// it.
type openFile struct {
	*os.File
	path     string
	writable bool
	users    int
	gone     bool // not in the cache any more; the last user closes it

	writing    sync.Mutex    // see writeInTurn
	prepared   []atomic.Bool // for each huge page; see preparePages
	countPages sync.Once     // makes prepared
}

// writeInTurn lets one goroutine write at a time. Linux does so too, but its other writers spin on the lock of the inode.
func (f *openFile) writeInTurn(p []byte, at int64) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	_, err := f.WriteAt(p, at)
	return err
}

func newFileCache(limit int) *fileCache {
	return &fileCache{limit: limit, byPath: map[string]*list.Element{}, recent: list.New()}
}

// open returns the file at path. The caller must call release.
func (c *fileCache) open(path string, write bool) (*openFile, error) {
	if f, err := c.cached(path, write); f != nil || err != nil {
		return f, err
	}
	open := os.Open
	if write {
		open = openWritable
	}
	file, err := open(path)
	if err != nil {
		return nil, err
	}
	f := &openFile{File: file, path: path, writable: write, users: 1}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		file.Close()
		return nil, fs.ErrClosed
	}
	if old, ok := c.byPath[path]; ok {
		c.remove(old) // another goroutine has opened it meanwhile, or it was open only for reading
	}
	c.byPath[path] = c.recent.PushFront(f)
	c.closeIdle()
	return f, nil
}

func (c *fileCache) cached(path string, write bool) (*openFile, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, fs.ErrClosed
	}
	at, ok := c.byPath[path]
	if !ok {
		return nil, nil
	}
	f := at.Value.(*openFile)
	if write && !f.writable {
		return nil, nil
	}
	f.users++
	c.recent.MoveToFront(at)
	return f, nil
}

// release ends a use of a file that open has returned.
func (c *fileCache) release(f *openFile) {
	c.mu.Lock()
	f.users--
	last := f.gone && f.users == 0
	c.closeIdle()
	c.mu.Unlock()
	if last {
		f.Close() // for a removed file, this can wait for the disk
	}
}

// closeIdle closes the least recently used files that nobody uses, down to the limit. c.mu is held.
func (c *fileCache) closeIdle() {
	for at := c.recent.Back(); at != nil && c.recent.Len() > c.limit; {
		before := at.Prev()
		if at.Value.(*openFile).users == 0 {
			c.remove(at)
		}
		at = before
	}
}

// remove removes a file from the cache. c.mu is held.
func (c *fileCache) remove(at *list.Element) {
	f := at.Value.(*openFile)
	c.recent.Remove(at)
	delete(c.byPath, f.path)
	f.gone = true
	if f.users == 0 {
		f.Close()
	}
}

// closeBelow closes the files below dir. Otherwise a deleted file would keep its disk space.
func (c *fileCache) closeBelow(dir string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for path, at := range c.byPath {
		if strings.HasPrefix(path, dir+string(os.PathSeparator)) {
			c.remove(at)
		}
	}
}

// close closes all files. A file that is still in use is closed by its last user.
func (c *fileCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, at := range c.byPath {
		c.remove(at)
	}
}
