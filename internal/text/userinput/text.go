// Package userinput reads the files and values that users write: settings, credentials, YAML,
// sizes and image references. Commands and daemons call it.
//
// A file is read to its end or refused, never cut. Its encoding and line endings do not matter,
// and a value keeps the spelling that it has in the file.
package userinput

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf16"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// MaxSettings limits files with settings, credentials or certificates. It is the most that a
	// ConfigMap or a Secret of Kubernetes holds.
	MaxSettings = 1 << 20
	// MaxObjects limits files with a desired set or with ModelDistributions.
	MaxObjects = 16 << 20
)

// ReadFile returns the content of a file, converted by Text. It refuses a file with more than limit
// bytes. Errors name the file.
func ReadFile(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return read(f, name, limit)
}

func read(r io.Reader, name string, limit int64) ([]byte, error) {
	raw, err := stream.ReadAll(r, limit)
	if _, ok := errors.AsType[*stream.TooLongError](err); ok {
		return nil, fmt.Errorf("%s is larger than the limit of %s: shorten it, or choose another file",
			name, units.BytesSize(float64(limit)))
	}
	if err != nil {
		return nil, err
	}
	text, err := Text(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Text converts UTF-16 to UTF-8, removes byte order marks, and ends lines with \n. Windows
// PowerShell writes UTF-16 when output is redirected to a file.
func Text(raw []byte) ([]byte, error) {
	if order := utf16Order(raw); order != nil {
		if len(raw)%2 != 0 {
			return nil, errors.New("the UTF-16 text ends within a character: save it as UTF-8")
		}
		codes := make([]uint16, len(raw)/2)
		for i := range codes {
			codes[i] = order.Uint16(raw[2*i:])
		}
		raw = []byte(string(utf16.Decode(codes)))
	}
	if bytes.IndexByte(raw, 0) >= 0 {
		return nil, errors.New("the content is not text in UTF-8 or UTF-16")
	}
	raw = bytes.ReplaceAll(raw, []byte("\r\n"), []byte("\n"))
	raw = bytes.ReplaceAll(raw, []byte("\r"), []byte("\n"))
	text := raw[:0]
	for line := range bytes.Lines(raw) { // files that were joined have a mark each
		text = append(text, bytes.TrimLeft(line, "\ufeff")...)
	}
	return text, nil
}

// utf16Order returns nil unless raw begins with a byte order mark or an ASCII character in UTF-16.
func utf16Order(raw []byte) binary.ByteOrder {
	if len(raw) < 2 {
		return nil
	}
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if first := order.Uint16(raw); first == 0xfeff || first < 0x80 {
			return order
		}
	}
	return nil
}
