package publish

import (
	"errors"
	"hash"
	"io"
	"sync"

	"github.com/shoal-project/shoal/internal/model/sha256lanes"
)

// sideBySideBytes is the length from which hashing takes much longer than waking another thread.
const sideBySideBytes = 64 << 10

// writeSideBySide writes b to all writers at the same time. One sha256 does about 1.5 GB/s, and several in a row would
// limit a large file to a fraction of that.
func writeSideBySide(b []byte, to ...io.Writer) error {
	errs := make([]error, len(to))
	var writing sync.WaitGroup
	for i, w := range to {
		if write := func() { _, errs[i] = w.Write(b) }; len(b) < sideBySideBytes || i == len(to)-1 {
			write()
		} else {
			writing.Go(write)
		}
	}
	writing.Wait()
	return errors.Join(errs...)
}

// twinHashes are the sha256 of a tar, and that of the current file in it.
type twinHashes struct{ tar, file hash.Hash }

// Write implements io.Writer.
func (t twinHashes) Write(b []byte) (int, error) {
	if sha256lanes.WriteTwins(t.tar, t.file, b) {
		return len(b), nil
	}
	return len(b), writeSideBySide(b, t.tar, t.file)
}
