package fill

import (
	"slices"

	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
)

// After any error of the disk, a fill ends, and its readers ask again. The next fill of the blob passes it through
// memory, and so do those of all other blobs that are not on the disk, until the disk works again.

// avoidCopy is called when the disk has failed a fill. The blob's copy may stay on a disk that is read-only, and would
// fail the next fill, too.
func (c *Cache) avoidCopy(f *fill) { c.noteUnstored(f.key) }

// noteFailedRead ends a fill if the disk has failed one of its readers. It returns the error for that reader.
func (c *Cache) noteFailedRead(f *fill, err error) error {
	if err = c.health.Note(err); cachedisk.IsFailure(err) {
		c.avoidCopy(f)
		c.cancelFill(f, err)
	}
	return err
}

// noteLostWrites records that the disk has lost bytes of a blob after it had accepted them.
func (c *Cache) noteLostWrites(f *fill) error {
	c.avoidCopy(f)
	return c.health.Fail(f.blob.Err())
}

// FindLostWrites notices lost writes of complete blobs that nobody asks for.
func (c *Cache) FindLostWrites() {
	c.mu.Lock()
	idle := slices.Clone(c.idle)
	c.mu.Unlock()
	for _, f := range idle {
		if f.blob != nil && f.blob.Err() != nil {
			_ = c.noteLostWrites(f) // there is no reader to tell
			c.closeIfIdle(f)
		}
	}
}
