package publish

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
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

// copySideBySide copies n bytes to all writers. It reads into one half of buf while they get the other one. What was read
// before an error is written, too.
func copySideBySide(r io.Reader, n int64, buf []byte, to ...io.Writer) error {
	var writing sync.WaitGroup
	var readErr, writeErr error
	for left, half, other := n, buf[:len(buf)/2], buf[len(buf)/2:]; left > 0 && readErr == nil; half, other = other, half {
		var got int
		got, readErr = io.ReadFull(r, half[:min(int64(len(half)), left)])
		if left -= int64(got); errors.Is(readErr, io.EOF) {
			readErr = fmt.Errorf("%w after %d of %d bytes", io.ErrUnexpectedEOF, n-left, n)
		}
		if writing.Wait(); writeErr != nil {
			break
		}
		b := half[:got]
		writing.Go(func() { writeErr = writeSideBySide(b, to...) })
	}
	writing.Wait()
	return cmp.Or(writeErr, readErr)
}
