package osstest

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Object is an object in a bucket.
type Object struct {
	Content io.ReaderAt
	// Size is the length of the content in bytes.
	Size int64
	// ETag has quotes, as in the answers of OSS.
	ETag string
	// CRC64 is the checksum in decimal. Very old objects have none.
	CRC64 string
	// Type is Normal, Multipart, Appendable or Symlink.
	Type string
	// StorageClass is Standard, IA, or one that ends in Archive. Archived objects cannot be read before they are
	// restored.
	StorageClass string
	Modified     time.Time
}

// NewObject returns an object with size bytes of content, and computes its ETag (as after PutObject) and CRC64.
func NewObject(content io.ReaderAt, size int64) (Object, error) {
	md5, crc := md5.New(), crc64.New(crc64.MakeTable(crc64.ECMA))
	n, err := io.Copy(io.MultiWriter(md5, crc), io.NewSectionReader(content, 0, size))
	if err == nil && n < size {
		err = io.ErrUnexpectedEOF
	}
	return Object{
		Content: content, Size: size,
		ETag:  fmt.Sprintf(`"%X"`, md5.Sum(nil)),
		CRC64: strconv.FormatUint(crc.Sum64(), 10),
		Type:  "Normal", StorageClass: "Standard", Modified: time.Unix(1592822552, 0),
	}, err
}

// Bytes returns an object with the content b.
func Bytes(b []byte) Object {
	o, _ := NewObject(bytes.NewReader(b), int64(len(b))) // never fails
	return o
}

// object answers GetObject and HeadObject requests.
func (s *Server) object(w http.ResponseWriter, c *call) *Error {
	o, known, found := s.Find(c.bucket, c.key)
	switch {
	case !known:
		return noBucket()
	case !found:
		return &Error{Status: http.StatusNotFound, Code: "NoSuchKey", Message: "The specified key does not exist.", EC: "0026-00000001"}
	case c.Header.Get("If-Match") != "" && !buckettest.SameETag(c.Header.Get("If-Match"), o.ETag):
		return &Error{Status: http.StatusPreconditionFailed, Code: "PreconditionFailed", Message: "At least one of the pre-conditions you specified did not hold."}
	case c.Method == http.MethodGet && strings.HasSuffix(o.StorageClass, "Archive"):
		return &Error{Status: http.StatusForbidden, Code: "InvalidObjectState", Message: "The operation is not valid for the object's state"}
	}
	start, end, status := int64(0), o.Size, http.StatusOK
	if value := c.Header.Get("Range"); value != "" {
		var err error
		start, end, err = buckettest.ParseRange(value, o.Size)
		switch {
		case err == nil && end > o.Size && c.standardRange():
			end, status = o.Size, http.StatusPartialContent
		case err == nil && end <= o.Size && start < o.Size:
			status = http.StatusPartialContent
		case errors.Is(err, buckettest.ErrPastEnd) && c.standardRange():
			return &Error{Status: http.StatusRequestedRangeNotSatisfiable, Code: "InvalidRange", Message: "The requested range cannot be satisfied."}
		default: // OSS sends the whole object if the range is invalid
			start, end = 0, o.Size
		}
	}
	header := w.Header()
	header.Set("Content-Type", "application/octet-stream")
	header.Set("ETag", o.ETag)
	header.Set("Last-Modified", o.Modified.UTC().Format(http.TimeFormat))
	header.Set("X-Oss-Object-Type", o.Type)
	header.Set("X-Oss-Storage-Class", o.StorageClass)
	if o.CRC64 != "" {
		header.Set("X-Oss-Hash-Crc64ecma", o.CRC64)
	}
	buckettest.WriteContent(w, c.Request, status, io.NewSectionReader(o.Content, 0, o.Size), start, end)
	return nil
}

// standardRange reports whether ranges after the end are treated as in RFC 9110.
func (c *call) standardRange() bool { return c.Header.Get("X-Oss-Range-Behavior") == "standard" }
