package weights

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
)

func safetensors(header string, data int) []byte {
	file := binary.LittleEndian.AppendUint64(nil, uint64(len(header)))
	return append(append(file, header...), make([]byte, data)...)
}

// gguf returns a file with two tensors of 512 elements, the second at offset.
func gguf(order binary.ByteOrder, alignment, kind uint32, offset uint64, data int) []byte {
	file := []byte("GGUF")
	for _, field := range []any{
		uint32(3), uint64(2), uint64(4),
		"general.alignment", uint32(4), alignment,
		"split.count", uint32(2), uint16(3),
		"tokens", uint32(9), uint32(8), uint64(2), "a", "bc",
		"scores", uint32(9), uint32(6), uint64(2), float32(1), float32(2),
		"first", uint32(1), uint64(512), kind, uint64(0),
		"second", uint32(2), uint64(256), uint64(2), kind, offset,
	} {
		if text, ok := field.(string); ok {
			file, _ = binary.Append(file, order, uint64(len(text)))
			field = []byte(text)
		}
		file, _ = binary.Append(file, order, field)
	}
	return append(file, make([]byte, -len(file)&int(alignment-1)+int(offset)+data)...)
}

const tensors = `"b":{"shape":[900],"data_offsets": [10, 100]},"a":{"data_offsets":[0,10]}}  `

var whole = map[string][]byte{
	"plain.safetensors":    safetensors(`{`+tensors, 100),
	"empty.SafeTensors":    safetensors(`{}`, 0),
	"metadata.safetensors": safetensors(`{"__metadata__":{"data_offsets":"[0,999]}\"\\"},`+tensors, 100),
	"q4_k.gguf":            gguf(binary.LittleEndian, 32, 12, 288, 288),
	"aligned.gguf":         gguf(binary.LittleEndian, 1024, 39, 1024, 272),
	"big-endian.gguf":      gguf(binary.BigEndian, 32, 1, 1024, 1024),
	"no-tensors.gguf":      append([]byte("GGUF\x03"), make([]byte, 19)...),
}

func read(t *testing.T, name string, file []byte) Header {
	t.Helper()
	h, err := ReadHeader(name, bytes.NewReader(file), int64(len(file)))
	if err != nil || h.MinSize < 0 {
		t.Fatalf("%s, %q: %+v, %v", name, file, h, err)
	}
	return h
}

func TestEveryCutIsFound(t *testing.T) {
	for name, file := range whole {
		if h := read(t, name, file); h.MinSize != int64(len(file)) || h.Unclear != "" {
			t.Errorf("%s of %d bytes: %+v", name, len(file), h)
		}
		for n := range len(file) {
			if h := read(t, name, file[:n]); h.MinSize <= int64(n) && (n >= 8 || h.Unclear == "") {
				t.Errorf("%s, cut to %d bytes: %+v", name, n, h)
			}
		}
	}
}

func TestLongHeader(t *testing.T) {
	file := safetensors(`{"__metadata__":{"picture":"`+strings.Repeat("x", 2<<20)+`"},`+tensors, 100)
	if h := read(t, "a.safetensors", file); h != (Header{MinSize: int64(len(file))}) {
		t.Errorf("%+v", h)
	}
}

func TestUnclearHeaders(t *testing.T) {
	for name, file := range map[string][]byte{
		"page.safetensors":     []byte("<html>Please log in</html>"),
		"zeros.safetensors":    make([]byte, 100),
		"no-json.safetensors":  safetensors(`{no JSON}`, 0),
		"negative.safetensors": safetensors(`{"a":{"data_offsets":[0,-1]}}`, 0),
		"version-4.gguf":       append([]byte("GGUF\x04"), make([]byte, 19)...),
		"counts.gguf":          []byte("GGUF\x03\x00\x00\x00and then some text"),
		"alignment.gguf":       gguf(binary.LittleEndian, 3, 0, 2048, 2048),
		"new-type.gguf":        gguf(binary.LittleEndian, 32, 200, 64, 64),
		"type-of-a-fork.gguf":  gguf(binary.LittleEndian, 32, 42, 96, 84),
	} {
		if h := read(t, name, file); h.Unclear == "" || h.MinSize > int64(len(file)) {
			t.Errorf("%s: %+v", name, h)
		}
	}
}

func TestErrorOfReader(t *testing.T) {
	for name, file := range whole {
		r := io.MultiReader(bytes.NewReader(file[:9]), iotest.ErrReader(io.ErrUnexpectedEOF))
		if _, err := ReadHeader(name, r, int64(len(file))); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDamageIsNoError(t *testing.T) {
	for name, file := range whole {
		random := rand.New(rand.NewPCG(1, 2))
		for range 2000 {
			damaged := bytes.Clone(file)
			damaged[random.IntN(min(len(file), 300))] = byte(random.Uint32())
			read(t, name, damaged)
		}
	}
}

func FuzzReadHeader(f *testing.F) {
	for _, file := range whole {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		read(t, "a.gguf", file)
		read(t, "a.safetensors", file)
	})
}
