package stream

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
)

// This file checks the answers to requests for a range of a file (RFC 9110, section 14). The
// clients of registries, buckets and model hubs call it.
//
// Content-Range decides which bytes an answer has, and the status does not: ModelScope and "rclone
// serve s3" send parts with status 200.

// RangeSizeError means that an answer is about a file of another size, in bytes.
type RangeSizeError struct{ Got, Want int64 }

// Error implements error.
func (e *RangeSizeError) Error() string {
	return fmt.Sprintf("%d bytes are offered of a file that was listed with %d", e.Got, e.Want)
}

// IsWholeRange reports whether an answer has the file from its start, whatever was requested.
func IsWholeRange(answer *http.Response) bool {
	return answer.StatusCode == http.StatusOK && answer.Header.Get("Content-Range") == ""
}

// RangeSize returns the size of the whole file that an answer is about, or -1 if it does not say.
func RangeSize(answer *http.Response) int64 {
	if IsWholeRange(answer) {
		return answer.ContentLength
	}
	_, _, size := parse(answer)
	return size
}

// CheckRange compares an answer with a request for the bytes from offset on, of a file of size bytes.
// skip is the number of bytes in the body before offset. The body may end before or after the
// requested range. The error may be a *SizeError.
func CheckRange(answer *http.Response, offset, size int64) (skip int64, err error) {
	if got := RangeSize(answer); got >= 0 && got != size {
		return 0, &RangeSizeError{Got: got, Want: size}
	}
	if IsWholeRange(answer) {
		return offset, nil
	}
	first, last, _ := parse(answer)
	hasBytes := answer.StatusCode == http.StatusOK || answer.StatusCode == http.StatusPartialContent
	if !hasBytes || first != offset || last < first || answer.ContentLength > last-first+1 {
		return 0, fmt.Errorf("asked for bytes from %d on, the answer has the status %d and %.60q",
			offset, answer.StatusCode, answer.Header.Get("Content-Range"))
	}
	return 0, nil
}

// contentRange allows 18 digits, which fit into an int64.
var contentRange = regexp.MustCompile(`^(?i:bytes)[ =](\d{1,18})-(\d{1,18})(?:/\*|/(\d{1,18}))?$`)

// parse returns the numbers in Content-Range, and -1 for those that it lacks.
func parse(answer *http.Response) (first, last, size int64) {
	match := contentRange.FindStringSubmatch(answer.Header.Get("Content-Range"))
	number := func(i int) int64 {
		if match == nil || match[i] == "" {
			return -1
		}
		n, _ := strconv.ParseInt(match[i], 10, 64)
		return n
	}
	return number(1), number(2), number(3)
}
