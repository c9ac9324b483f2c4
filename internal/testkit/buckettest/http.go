package buckettest

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Operation returns the operation of a request for a key, or "other" if it is not simulated.
func Operation(r *http.Request, key string) string {
	switch query := r.URL.Query(); {
	case r.Method == http.MethodGet && key != "":
		return GetObject
	case r.Method == http.MethodHead && key != "":
		return HeadObject
	case r.Method == http.MethodGet && query.Get("list-type") == "2" && query.Get("delimiter") == "":
		return ListObjects
	}
	return "other"
}

// NotImplemented is the message for the operation "other".
const NotImplemented = "This stand-in only reads objects, and lists by ListObjectsV2 without a delimiter."

// WriteContent sends the bytes of an object from start to end. status says whether they are a range.
func WriteContent(w http.ResponseWriter, r *http.Request, status int, object *io.SectionReader, start, end int64) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(end-start, 10))
	if status == http.StatusPartialContent {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", start, end-1, object.Size()))
	}
	w.WriteHeader(status)
	if r.Method == http.MethodGet {
		_, _ = io.Copy(w, io.NewSectionReader(object, start, end-start)) // it fails only if the client has hung up
	}
}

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
