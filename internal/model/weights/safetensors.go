package weights

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
)

const (
	// maxJSON is MAX_HEADER_SIZE of the safetensors library (tensor.rs).
	maxJSON = 100_000_000
	// maxSize is more than any file has, and small enough that sums of sizes do not overflow.
	maxSize = 1 << 56

	errNoSafetensors unclear = "it does not begin with a safetensors header"
	errBadJSON       unclear = "its safetensors header is not valid"
)

// readSafetensors returns the size that the file must have. The file consists of the length of the
// header in 8 bytes, the header as a JSON object, and the tensors.
func readSafetensors(r io.Reader, size int64) (int64, error) {
	if size < 8 {
		return 0, errNoSafetensors
	}
	start := make([]byte, min(size, ProbeBytes))
	if _, err := io.ReadFull(r, start); err != nil {
		return 0, err
	}
	length := int64(binary.LittleEndian.Uint64(start))
	if length < 2 || length > maxJSON || size > 8 && start[8] != '{' {
		return 0, errNoSafetensors
	}
	if size < 8+length {
		return 8 + length, nil
	}
	const buffer = 512 << 10
	rest := &io.LimitedReader{R: r, N: length - 1}
	text := bufio.NewReaderSize(rest, int(min(length, buffer)))
	if length <= buffer { // of longer headers, only the structure is checked
		all, err := text.Peek(int(length - 1))
		if err != nil {
			return 0, err
		}
		if !json.Valid(append([]byte{'{'}, all...)) {
			return 0, errBadJSON
		}
	}
	end, err := lastOffset(text)
	if errors.Is(err, io.EOF) && rest.N == 0 || errors.Is(err, bufio.ErrBufferFull) {
		err = errBadJSON
	}
	return 8 + length + end, err
}

// lastOffset returns the highest data_offsets of a header, whose first brace was read already. A
// json.Decoder would hold whole values in memory, and metadata can contain large pictures.
func lastOffset(text *bufio.Reader) (end int64, err error) {
	var key []byte
	for depth := 1; depth > 0; {
		c, err := text.ReadByte()
		switch {
		case err != nil:
			return 0, err
		case c == '{':
			depth++
		case c == '}':
			depth--
		case c == '"':
			if key, err = appendShortString(key[:0], text); err != nil {
				return 0, err
			}
		case c == '[' && depth == 2 && string(key) == "data_offsets":
			list, err := text.ReadSlice(']')
			if err != nil {
				return 0, err
			}
			var span [2]uint64
			err = json.Unmarshal(append([]byte{'['}, list...), &span)
			if err != nil || span[0] > span[1] || span[1] > maxSize {
				return 0, errBadJSON
			}
			end = max(end, int64(span[1]))
		}
	}
	return end, nil
}

// appendShortString reads the rest of a JSON string, and appends its first 16 bytes to start.
func appendShortString(start []byte, text *bufio.Reader) ([]byte, error) {
	for escaped := false; ; {
		c, err := text.ReadByte()
		if err != nil || c == '"' && !escaped {
			return start, err
		}
		escaped = c == '\\' && !escaped
		if len(start) < 16 {
			start = append(start, c)
		}
	}
}
