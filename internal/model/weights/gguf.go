package weights

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"
)

const (
	// Real headers have up to about 15 MB, mostly the vocabulary. A larger length or count is
	// taken for damage, not for a sign that the file was cut.
	maxGGUFHeader = 256 << 20
	maxName       = 1<<16 - 1
	maxDimensions = 8 // ggml has 4, but converters of video models write more

	typeUint16, typeUint32, typeString, typeArray = 2, 4, 8, 9

	errNoGGUF  unclear = "it does not begin with a GGUF header of version 2 or 3"
	errBadGGUF unclear = "its GGUF header is not valid"
)

// valueBytes are the sizes of the types of metadata that have a fixed size.
var valueBytes = map[int64]int64{0: 1, 1: 1, 2: 2, 3: 2, 4: 4, 5: 4, 6: 4, 7: 1, 10: 8, 11: 8, 12: 8}

// blocks has the name, ggml_blck_size and ggml_type_size of each ggml_type (llama.cpp, ggml.h).
var blocks = map[int64]struct {
	name            string
	elements, bytes int64
}{
	0: {"F32", 1, 4}, 1: {"F16", 1, 2}, 28: {"F64", 1, 8}, 30: {"BF16", 1, 2},
	24: {"I8", 1, 1}, 25: {"I16", 1, 2}, 26: {"I32", 1, 4}, 27: {"I64", 1, 8},
	41: {"Q1_0", 128, 18}, 42: {"Q2_0", 64, 18}, 2: {"Q4_0", 32, 18}, 3: {"Q4_1", 32, 20},
	6: {"Q5_0", 32, 22}, 7: {"Q5_1", 32, 24}, 8: {"Q8_0", 32, 34}, 9: {"Q8_1", 32, 36},
	10: {"Q2_K", 256, 84}, 11: {"Q3_K", 256, 110}, 12: {"Q4_K", 256, 144},
	13: {"Q5_K", 256, 176}, 14: {"Q6_K", 256, 210}, 15: {"Q8_K", 256, 292},
	19: {"IQ1_S", 256, 50}, 29: {"IQ1_M", 256, 56},
	16: {"IQ2_XXS", 256, 66}, 17: {"IQ2_XS", 256, 74}, 22: {"IQ2_S", 256, 82},
	18: {"IQ3_XXS", 256, 98}, 21: {"IQ3_S", 256, 110}, 20: {"IQ4_NL", 32, 18}, 23: {"IQ4_XS", 256, 136},
	34: {"TQ1_0", 256, 54}, 35: {"TQ2_0", 256, 66}, 39: {"MXFP4", 32, 17}, 40: {"NVFP4", 64, 36},
}

var errCut = errors.New("the file ends in its header")

// ggufReader reads the fields of a header. After an error, its methods return zero values.
type ggufReader struct {
	r         *bufio.Reader
	bigEndian bool
	at, size  int64
	err       error
	contents  *Contents
}

// readGGUF reads the layout that llama.cpp reads in ggml/src/gguf.cpp: counts, metadata, a
// description of each tensor, and padding up to the tensors' data. It adds what it finds to contents.
func readGGUF(r io.Reader, size int64, contents *Contents) (Header, error) {
	start := make([]byte, min(size, 8))
	if _, err := io.ReadFull(r, start); err != nil {
		return Header{}, err
	}
	g := ggufReader{at: 8, size: size, contents: contents}
	switch string(start) {
	case "GGUF\x02\x00\x00\x00", "GGUF\x03\x00\x00\x00":
	case "GGUF\x00\x00\x00\x03":
		g.bigEndian = true
	default:
		return Header{}, errNoGGUF
	}
	g.r = bufio.NewReaderSize(r, int(min(size, maxName+1)))
	tensors := g.number(8, maxGGUFHeader)
	alignment, parts := g.readMetadata()
	end, doubt := g.readTensors(tensors)
	switch {
	case errors.Is(g.err, errCut):
		return Header{MinSize: g.at}, nil
	case g.err != nil:
		return Header{}, g.err
	case bits.OnesCount64(uint64(alignment)) != 1:
		return Header{}, errBadGGUF
	case tensors == 0: // a vocabulary or the first part of a split model needs no padding
		alignment = 1
	}
	data := (g.at + alignment - 1) / alignment * alignment
	return Header{MinSize: data + end, Parts: int(parts), Unclear: doubt}, nil
}

func (g *ggufReader) readMetadata() (alignment, parts int64) {
	alignment = 32
	texts := map[string]*string{
		"general.architecture": &g.contents.Architecture,
		"general.license":      &g.contents.License,
		"general.license.name": &g.contents.LicenseName,
	}
	for n := g.number(8, maxGGUFHeader); n > 0 && g.err == nil; n-- {
		key := string(g.bytes(g.number(8, maxName)))
		switch kind := g.number(4, maxSize); {
		case key == "":
			g.fail(errBadGGUF)
		case key == "general.alignment" && kind == typeUint32:
			alignment = g.number(4, maxSize)
		case key == "split.count" && kind == typeUint16:
			parts = g.number(2, maxSize)
		case texts[key] != nil && kind == typeString:
			*texts[key] = g.shortText()
		case kind == typeArray:
			kind = g.number(4, maxSize)
			g.skipValues(kind, g.number(8, maxGGUFHeader))
		default:
			g.skipValues(kind, 1)
		}
	}
	return alignment, parts
}

// shortText reads a string. It skips one of more than maxName bytes, such as the whole text of a licence.
func (g *ggufReader) shortText() string {
	n := g.number(8, maxGGUFHeader)
	if n > maxName {
		g.skip(n)
		return ""
	}
	return string(g.bytes(n))
}

func (g *ggufReader) skipValues(kind, n int64) {
	switch {
	case kind == typeString:
		for ; n > 0 && g.err == nil; n-- {
			g.skip(g.number(8, maxGGUFHeader))
		}
	case valueBytes[kind] > 0:
		g.skip(n * valueBytes[kind])
	default:
		g.fail(errBadGGUF)
	}
}

// readTensors returns where the last tensor ends in the data. If its size is not known, end is where
// it begins, and doubt says why.
func (g *ggufReader) readTensors(n int64) (end int64, doubt string) {
	var lastOffset, lastKind int64
	// Forks of ggml use some numbers for types of their own. Such tensors seem to overlap.
	foreign := map[int64]bool{}
	for ; n > 0 && g.err == nil; n-- {
		g.skip(g.number(8, maxName))
		elements := int64(1)
		for range g.number(4, maxDimensions) {
			elements *= g.number(8, maxSize/max(elements, 1))
		}
		kind := g.number(4, maxSize)
		offset := g.number(8, maxSize)
		g.contents.add(blocks[kind].name, elements)
		if offset < lastOffset {
			continue
		}
		if offset < end {
			foreign[lastKind] = true
		}
		lastOffset, lastKind, end, doubt = offset, kind, offset, ""
		if block, ok := blocks[kind]; ok && !foreign[kind] {
			end += elements / block.elements * block.bytes
		} else {
			doubt = fmt.Sprintf("its last tensor has the unknown ggml type %d", kind)
		}
	}
	return end, doubt
}

// number reads an unsigned number of n bytes, which must not exceed limit.
func (g *ggufReader) number(n, limit int64) int64 {
	var raw [8]byte
	copy(raw[:], g.bytes(n))
	value := binary.LittleEndian.Uint64(raw[:])
	if g.bigEndian {
		value = bits.ReverseBytes64(value) >> (64 - 8*n)
	}
	if value > uint64(limit) {
		g.fail(errBadGGUF)
		return 0
	}
	return int64(value)
}

// bytes reads at most maxName bytes. They are valid until the next read.
func (g *ggufReader) bytes(n int64) (field []byte) {
	if g.advance(n) {
		field, g.err = g.r.Peek(int(n))
		_, _ = g.r.Discard(len(field)) // they are in the buffer
	}
	return field
}

func (g *ggufReader) skip(n int64) {
	if g.advance(n) {
		_, g.err = g.r.Discard(int(n))
	}
}

// advance counts n more bytes of the header, and reports whether they can be read.
func (g *ggufReader) advance(n int64) bool {
	if g.err != nil {
		return false
	}
	switch g.at += n; {
	case g.at > maxGGUFHeader:
		g.err = errBadGGUF
	case g.at > g.size:
		g.err = errCut
	}
	return g.err == nil
}

func (g *ggufReader) fail(err error) {
	if g.err == nil {
		g.err = err
	}
}
