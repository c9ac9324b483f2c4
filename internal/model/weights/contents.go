package weights

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"

	"github.com/shoal-project/shoal/internal/stream"
)

// Contents is what the header of a file says about the model.
type Contents struct {
	// Elements is the number of elements in all tensors, by the name that the format has for their type, such as BF16
	// or Q4_K. The name of an unknown type of GGUF is "".
	Elements map[string]int64
	// Architecture, License and LicenseName are the keys general.architecture, general.license and
	// general.license.name of a GGUF file.
	Architecture, License, LicenseName string
}

// maxDescribed is the longest safetensors header that ReadContents reads. Headers of real shards have below 1 MB.
const maxDescribed = 4 << 20

// maxTypes and maxTypeName limit what a header can make the caller keep. safetensors has about 20 types.
const maxTypes, maxTypeName = 32, 16

// maxTensorItems limits the dimensions and offsets of a tensor. PyTorch allows 64 dimensions.
const maxTensorItems = 100

// ReadContents reads the header of a file of size bytes from r. ok is false if the header is not understood. The error
// is always that of r.
func ReadContents(name string, r io.Reader, size int64) (c Contents, ok bool, err error) {
	c.Elements = map[string]int64{}
	switch {
	case IsGGUF(name):
		var h Header
		if h, err = readGGUF(r, size, &c); h.MinSize > size {
			return Contents{}, false, nil
		}
	case HasHeader(name):
		err = readTensorTypes(r, size, &c)
	default:
		err = errNoSafetensors
	}
	if _, isUnclear := errors.AsType[unclear](err); isUnclear {
		return Contents{}, false, nil
	}
	return c, err == nil, err
}

// add counts the elements of a tensor. The sum stops at maxSize, so that it cannot overflow.
func (c *Contents) add(kind string, elements int64) {
	c.Elements[kind] = min(c.Elements[kind]+elements, maxSize)
}

// readTensorTypes counts the elements of a safetensors file.
func readTensorTypes(r io.Reader, size int64, c *Contents) error {
	if size < 8 {
		return errNoSafetensors
	}
	var length uint64
	if err := binary.Read(r, binary.LittleEndian, &length); err != nil {
		return err
	}
	if length > uint64(min(size-8, maxDescribed)) {
		return errNoSafetensors
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	if !json.Valid(text) {
		return errBadJSON
	}
	// A map of all entries would take twenty times the memory of the header.
	entries := json.NewDecoder(bytes.NewReader(text))
	if first, _ := entries.Token(); first != json.Delim('{') {
		return errBadJSON
	}
	for entries.More() {
		var raw json.RawMessage
		name, err := entries.Token()
		if err != nil || entries.Decode(&raw) != nil {
			return errBadJSON
		}
		if name == "__metadata__" {
			continue
		}
		var tensor struct {
			Type  string  `json:"dtype"`
			Shape []int64 `json:"shape"`
		}
		if stream.UnmarshalJSON(raw, &tensor, maxTensorItems) != nil || tensor.Type == "" || len(tensor.Type) > maxTypeName {
			return errBadJSON
		}
		elements := int64(1)
		for _, n := range tensor.Shape {
			if n < 0 || n > maxSize/max(elements, 1) {
				return errBadJSON
			}
			elements *= n
		}
		if c.add(tensor.Type, elements); len(c.Elements) > maxTypes {
			return errBadJSON
		}
	}
	return nil
}
