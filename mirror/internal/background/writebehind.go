package background

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"

	"github.com/shoal-project/shoal/internal/disk"
)

// This file writes the mirror's small files in the background, so that no request waits for fsync.
// On a disk that is busy with blobs, that takes seconds.
//
// Readers get the new content at once. After a crash or a power failure, a file has the new content
// or an earlier one, never a part. Store.WriteFile makes the opposite trade: its content survives a
// crash at once, but a power failure may damage the file, and its sync queues behind blobs.
//
// A change that the disk refuses stays in memory, so that readers never get what it has replaced.

// Write waits while maxFiles files or maxBytes bytes are unwritten. That is enough for the manifests of 1,000 models.
const maxFiles, maxBytes = 4096, 16 << 20

// Files writes one file at a time, in the order of the calls. It is safe for concurrent use.
type Files struct {
	// OnError is called with each error of the disk. It may be nil, and is set before the first use.
	OnError func(error)

	log   *slog.Logger
	write func(name string, content []byte, mode fs.FileMode) error

	mu       sync.Mutex
	progress sync.Cond
	pending  map[string]*change
	queue    []string // the names in pending; a goroutine is writing the first
	bytes    int      // in pending
	unsaved  unsaved  // no name is both here and in pending
}

// change is the latest state of a file.
type change struct {
	content []byte
	removed bool
	written func() error // may be nil
	isRetry bool         // the disk has refused this file before, and that was logged
}

// NewFiles returns Files that log the writes that fail. Call Wait before the program ends.
func NewFiles(log *slog.Logger) *Files {
	f := &Files{log: log, write: disk.WriteFile, pending: map[string]*change{}, unsaved: newUnsaved()}
	f.progress.L = &f.mu
	return f
}

// Write replaces the content of a file. The caller must not change content afterwards. If written is not nil, it is
// called when this content is on the disk.
func (f *Files) Write(name string, content []byte, written func() error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.isFullLocked() {
		f.progress.Wait()
	}
	f.setLocked(name, &change{content: content, written: written})
}

// WriteJSON is Write for the JSON of v.
func (f *Files) WriteJSON(name string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	f.Write(name, raw, nil)
	return nil
}

// WriteUnsynced is os.WriteFile, for a file that is never given to Write. After an error, Read has the content all the
// same.
func (f *Files) WriteUnsynced(name string, content []byte) error {
	err := os.WriteFile(name, content, 0o600)
	f.noteResult(name, &change{content: content}, err)
	return err
}

// Read is os.ReadFile, but knows the changes that are not on the disk yet. A file that cannot be read counts as
// missing, so the only error is fs.ErrNotExist.
func (f *Files) Read(name string) ([]byte, error) {
	f.mu.Lock()
	c := cmp.Or(f.pending[name], f.unsaved.get(name))
	f.mu.Unlock()
	switch {
	case c == nil:
		return f.readFile(name)
	case c.removed:
		return nil, fs.ErrNotExist
	}
	return slices.Clone(c.content), nil
}

func (f *Files) readFile(name string) ([]byte, error) {
	content, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.report(err)
		return nil, fs.ErrNotExist
	}
	return content, err
}

// Remove removes a file if it exists. An earlier Write does not bring it back. After an error, it is gone for Read all
// the same.
func (f *Files) Remove(name string) error {
	f.mu.Lock()
	if f.pending[name] != nil {
		f.setLocked(name, &change{removed: true})
	}
	f.mu.Unlock()
	err := disk.Remove(name)
	f.noteResult(name, &change{removed: true}, err)
	return err
}

// Retry writes the changes that the disk has refused again, in the background.
func (f *Files) Retry() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for !f.isFullLocked() {
		name, c, ok := f.unsaved.changes.GetOldest()
		if !ok {
			return
		}
		f.setLocked(name, c)
	}
}

func (f *Files) isFullLocked() bool { return len(f.queue) >= maxFiles || f.bytes >= maxBytes }

func (f *Files) report(err error) {
	if err != nil && f.OnError != nil {
		f.OnError(err)
	}
}

// noteResult records the result of a change that was not made by the queue.
func (f *Files) noteResult(name string, c *change, err error) {
	f.report(err)
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err == nil:
		f.unsaved.changes.Remove(name)
	case f.pending[name] == nil:
		f.unsaved.add(name, c)
	}
}

// Wait returns when nothing is left to write.
func (f *Files) Wait() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.queue) > 0 {
		f.progress.Wait()
	}
}

func (f *Files) setLocked(name string, c *change) {
	c.isRetry = f.unsaved.changes.Remove(name)
	before := f.pending[name]
	f.pending[name] = c
	f.bytes += len(c.content)
	if before != nil {
		f.bytes -= len(before.content)
		return
	}
	f.queue = append(f.queue, name)
	if len(f.queue) == 1 {
		go f.writeQueue()
	}
}

func (f *Files) writeQueue() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.queue) > 0 {
		name := f.queue[0]
		c := f.pending[name]
		f.mu.Unlock()
		err := f.apply(name, c)
		if f.report(err); err != nil && !c.isRetry {
			f.log.Warn("cannot save a file; it stays in memory", slog.String("path", name), slog.Any("error", err))
		}
		f.mu.Lock()
		switch now := f.pending[name]; {
		case now == c:
			f.queue = f.queue[1:]
			f.bytes -= len(c.content)
			delete(f.pending, name)
			if err != nil {
				f.unsaved.add(name, c)
			}
		case !now.removed: // a removal stays first, because it may withdraw a permission
			f.queue = append(f.queue[1:], name)
		}
		f.progress.Broadcast()
	}
}

func (f *Files) apply(name string, c *change) error {
	if c.removed {
		return disk.Remove(name)
	}
	if err := f.write(name, c.content, 0o600); err != nil || c.written == nil {
		return err
	}
	return c.written()
}
