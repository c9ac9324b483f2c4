package buckettest

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// RequestID returns a new request ID.
func RequestID() string {
	var raw [12]byte
	_, _ = rand.Read(raw[:]) // never fails (crypto/rand)
	return strings.ToUpper(hex.EncodeToString(raw[:]))
}

// Escape encodes all but the unreserved characters of RFC 3986.
func Escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// WriteXML sends an XML document.
func WriteXML(w http.ResponseWriter, status int, document any) {
	raw, _ := xml.MarshalIndent(document, "", "  ") // it never fails, because all fields are strings and numbers
	raw = append([]byte(xml.Header), raw...)
	w.Header().Set("Content-Type", "application/xml")
	w.Header().Set("Content-Length", strconv.Itoa(len(raw)))
	w.WriteHeader(status)
	_, _ = w.Write(raw) // it fails only if the client has hung up
}

// SameETag compares two ETags. Quotes do not matter.
func SameETag(a, b string) bool { return strings.Trim(a, `"`) == strings.Trim(b, `"`) }

// ErrPastEnd means that a range begins after the end.
var ErrPastEnd = errors.New("the range begins past the end")

// ParseRange parses the first range in a Range header for an object of size bytes. "bytes=2-4" returns 2 and 5. end
// may be after the object's end. The error is ErrPastEnd if the range begins after the end.
func ParseRange(value string, size int64) (start, end int64, err error) {
	spec, ok := strings.CutPrefix(value, "bytes=")
	if !ok {
		return 0, 0, fmt.Errorf("range %q has no unit that we know", value)
	}
	spec, _, _ = strings.Cut(spec, ",")
	first, last, ok := strings.Cut(spec, "-")
	if !ok {
		return 0, 0, fmt.Errorf("range %q has no dash", value)
	}
	if first == "" {
		n, err := strconv.ParseUint(last, 10, 63)
		if err != nil {
			return 0, 0, err
		}
		return max(size-int64(n), 0), size, nil
	}
	from, err := strconv.ParseUint(first, 10, 63)
	if err != nil {
		return 0, 0, err
	}
	start, end = int64(from), size
	if last != "" {
		to, err := strconv.ParseUint(last, 10, 62)
		if err != nil || int64(to) < start {
			return 0, 0, fmt.Errorf("range %q ends before it begins", value)
		}
		end = int64(to) + 1
	}
	if start >= size {
		return 0, 0, ErrPastEnd
	}
	return start, end, nil
}
