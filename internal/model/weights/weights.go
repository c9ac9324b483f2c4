// Package weights knows the names and headers of files with a model's weights. Sources and package
// publish use it to find interrupted downloads, and package modelfacts to describe a model. ReadHeader needs at most
// 1 MiB of memory for any header.
package weights

import (
	"bytes"
	"errors"
	"io"
	"path"
	"strings"
)

// Header is what the header of a file says about the file.
type Header struct {
	// MinSize is the number of bytes that the file must have.
	MinSize int64
	// Parts is the number of files into which a GGUF model was split, or 0.
	Parts int
	// Unclear says why the header was not fully understood, or is "".
	Unclear string
	// Text says that the file is text, such as a web page, although its format is binary.
	Text bool
}

// HasHeader reports whether this package knows the header of a file with this name.
func HasHeader(name string) bool { return IsGGUF(name) || extension(name) == ".safetensors" }

// IsGGUF reports whether name is that of a GGUF file.
func IsGGUF(name string) bool { return extension(name) == ".gguf" }

func extension(name string) string { return strings.ToLower(path.Ext(name)) }

// unclear is the error of a parser for content that it does not understand.
type unclear string

// Error implements error.
func (u unclear) Error() string { return string(u) }

// ProbeBytes is the most that ReadHeader reads of a binary file that is not in the format of its name.
const ProbeBytes = 9

// ReadHeader reads the header of a file of size bytes from r. It reads nothing if HasSigns is
// false. The error is always that of r.
func ReadHeader(name string, r io.Reader, size int64) (h Header, err error) {
	if !HasSigns(name, size) {
		return Header{}, nil
	}
	var head []byte
	for _, n := range []int64{ProbeBytes, textBytes} {
		more := make([]byte, min(max(size, 0), n)-int64(len(head)))
		if _, err := io.ReadFull(r, more); err != nil {
			return Header{}, err
		}
		head = append(head, more...)
		text, ok := asText(head)
		if !ok {
			break
		}
		if n == textBytes && size > 0 && replacesWeights(name, text) {
			return Header{Text: true, Unclear: "it is text"}, nil
		}
	}
	r = io.MultiReader(bytes.NewReader(head), r)
	switch {
	case IsGGUF(name):
		h, err = readGGUF(r, size, &Contents{Elements: map[string]int64{}})
	case HasHeader(name):
		h.MinSize, err = readSafetensors(r, size)
	}
	if reason, ok := errors.AsType[unclear](err); ok {
		return Header{Unclear: string(reason)}, nil
	}
	return h, err
}

// Named reports whether name is a usual one for weights, in any format.
func Named(name string) bool {
	// Training leaves these files next to the weights, with the same extensions.
	for _, state := range []string{"training_args", "optimizer", "scheduler", "scaler", "rng_state"} {
		if strings.HasPrefix(path.Base(name), state) {
			return false
		}
	}
	switch extension(name) {
	case ".safetensors", ".gguf", ".bin", ".pt", ".pth", ".ckpt", ".onnx", ".h5", ".keras", ".pb",
		".msgpack", ".npz", ".tflite", ".engine", ".plan", ".nemo", ".pdparams", ".llamafile":
		return true
	}
	return false
}

// Likely reports whether a file with this name and size holds weights.
func Likely(name string, size int64) bool {
	const surely = 256 << 20 // bytes; tokenizers and pictures have far fewer
	return Named(name) || size >= surely
}
