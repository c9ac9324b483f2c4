// Package userinput reads the files and values that users write: settings, credentials, YAML,
// sizes and image references. Commands and daemons call it.
//
// A file is read to its end or refused, never cut. It is in UTF-8, unless a byte order mark
// says otherwise. A name keeps the spelling that it has in the file.
package userinput

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/docker/go-units"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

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
	text := Text(raw)
	if err := refuseInnerMark(text); err != nil {
		return nil, fmt.Errorf("%s, %w", name, err)
	}
	return text, nil
}

// refuseInnerMark refuses files that were joined with their byte order marks. A parser of PEM would
// skip the block after such a mark, and one of YAML can take the mark for a part of a name.
func refuseInnerMark(text []byte) error {
	before, _, found := bytes.Cut(text, []byte("\ufeff"))
	if !found {
		return nil
	}
	return fmt.Errorf("line %d: a byte order mark is within the text: "+
		"save files without one before you join them", bytes.Count(before, []byte("\n"))+1)
}

// Text removes a byte order mark from the beginning of raw, and converts to UTF-8 if that mark says
// UTF-16. Windows PowerShell writes such files. Without a mark, Text changes nothing.
func Text[T string | []byte](raw T) T {
	// The decoders never fail: they replace a damaged character.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), []byte(raw))
	return T(text)
}
