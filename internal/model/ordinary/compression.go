package ordinary

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/klauspost/compress/zstd"
)

const (
	// LayerHead is the number of bytes at the beginning of a layer that DetectEncoding looks at.
	LayerHead = 512
	// maxWindow is the most memory that decompressing a zstd layer may take, in bytes. It is what
	// zstd --long and zstd --ultra -22 need. Tools for images need usualWindow.
	maxWindow, usualWindow = 128 << 20, 8 << 20
)

var errLargeWindow = fmt.Errorf("zstd: %w: decompressing it takes more than %d MiB of memory: "+
	"compress it with --long=27 or less, and push it again", zstd.ErrWindowSizeExceeded, maxWindow>>20)

// DetectEncoding returns how a tar is really compressed, which its media type does not always say.
// head is its first LayerHead bytes. If they do not tell, the result is label. window is the memory
// in bytes that zstd needs, or 0. The error means that Decompress cannot read the layer.
func DetectEncoding(head []byte, label Encoding) (e Encoding, window int64, err error) {
	has := func(at int, magic string) bool {
		return bytes.HasPrefix(head[min(at, len(head)):], []byte(magic))
	}
	var frame zstd.Header
	switch {
	case label == Raw:
		return Raw, 0, nil
	case has(0, "\x1f\x8b\x08"):
		return TarGzip, 0, nil
	case frame.Decode(head) == nil:
		size := frame.WindowSize
		if frame.SingleSegment {
			size = frame.FrameContentSize
		}
		if size > maxWindow {
			return "", 0, errLargeWindow
		}
		return TarZstd, max(int64(size), usualWindow), nil
	case has(257, "ustar"), bytes.HasPrefix(head, make([]byte, LayerHead)): // zeros: an empty tar
		return Tar, 0, nil
	case has(0, "\xfd7zXZ\x00"), has(0, "BZh") && has(4, "1AY&SY"), has(0, "\x04\x22\x4d\x18"):
		return "", 0, errors.New("is compressed with xz, bzip2 or lz4: " +
			"compress it with gzip or zstd, and push it again")
	}
	return label, 0, nil
}

// Decompress returns the tar of a layer, and a function that releases the memory of the
// decompressor. If the layer's first bytes contradict e, they decide.
func Decompress(r io.Reader, e Encoding) (io.Reader, func(), error) {
	buffered := bufio.NewReader(r)
	head, err := buffered.Peek(LayerHead)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, err
	}
	e, window, err := DetectEncoding(head, e)
	if err != nil {
		return nil, nil, err
	}
	switch e {
	case TarGzip:
		z, err := gzip.NewReader(buffered)
		if err != nil {
			return nil, nil, wrongCompression("gzip", err)
		}
		return z, func() {}, nil
	case TarZstd:
		z, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			return nil, nil, fmt.Errorf("zstd: %w", err)
		}
		reader := &zstdReader{z, window}
		return reader, reader.release, nil
	}
	return buffered, func() {}, nil
}

func wrongCompression(label string, err error) error {
	return fmt.Errorf("is neither compressed with %s, as its media type says, nor a tar (%w): "+
		"build the image again", label, err)
}

// zstdReader explains the errors of its decoder.
type zstdReader struct {
	decoder *zstd.Decoder
	window  int64
}

// Read implements io.Reader.
func (z *zstdReader) Read(b []byte) (int, error) {
	if z.decoder == nil {
		return 0, zstd.ErrDecoderClosed
	}
	n, err := z.decoder.Read(b)
	switch {
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		err = errLargeWindow
	case errors.Is(err, zstd.ErrMagicMismatch):
		err = wrongCompression("zstd", err)
	}
	return n, err
}

func (z *zstdReader) release() {
	if z.decoder == nil {
		return
	}
	z.decoder.Close()
	z.decoder = nil
	if z.window > usualWindow {
		debug.FreeOSMemory() // otherwise the window of the next layer comes on top of this one
	}
}
