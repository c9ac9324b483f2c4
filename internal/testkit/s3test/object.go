package s3test

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Object is an object in a bucket.
type Object struct {
	Content io.ReaderAt
	// Size is the length of the content in bytes.
	Size int64
	// ETag has quotes, as in the answers of S3.
	ETag string
	// Checksums has checksums in base64, by algorithm: crc64nvme, crc32, crc32c, sha1 or sha256. Old objects have none.
	Checksums map[string]string
	// ChecksumType is FULL_OBJECT, or COMPOSITE for checksums of the parts' checksums. Some S3-compatible stores do
	// not send it.
	ChecksumType string
	// StorageClass is empty for STANDARD. Objects in GLACIER and DEEP_ARCHIVE cannot be read before they are restored.
	StorageClass string
	Modified     time.Time
}

// nvme is the polynomial of CRC64NVME, the default checksum of uploads to S3.
var nvme = crc64.MakeTable(0x9a6c9329ac4bc9b5)

// Bytes returns an object with the content b, as after an upload in one part with current tools.
func Bytes(b []byte) Object {
	sum := crc64.New(nvme)
	sum.Write(b)
	return Object{
		Content: bytes.NewReader(b), Size: int64(len(b)), ETag: fmt.Sprintf(`"%x"`, md5.Sum(b)),
		Checksums: map[string]string{"crc64nvme": base64.StdEncoding.EncodeToString(sum.Sum(nil))}, ChecksumType: "FULL_OBJECT",
		Modified: time.Unix(1592822552, 0),
	}
}

// object answers GetObject and HeadObject requests.
func (s *Server) object(w http.ResponseWriter, c *call) *Error {
	o, known, found := s.Find(c.bucket, c.key)
	archived := o.StorageClass == "GLACIER" || o.StorageClass == "DEEP_ARCHIVE"
	switch match := c.Header.Get("If-Match"); {
	case !known:
		return noBucket(c.bucket)
	case !found:
		return &Error{Status: http.StatusNotFound, Code: "NoSuchKey", Message: "The specified key does not exist.", Key: c.key}
	case match != "" && !buckettest.SameETag(match, o.ETag):
		return &Error{Status: http.StatusPreconditionFailed, Code: "PreconditionFailed", Message: "At least one of the pre-conditions you specified did not hold", Condition: "If-Match"}
	case c.Method == http.MethodGet && archived:
		return &Error{Status: http.StatusForbidden, Code: "InvalidObjectState", Message: "The operation is not valid for the object's storage class"}
	}
	header, status := w.Header(), http.StatusOK
	start, end, err := buckettest.ParseRange(c.Header.Get("Range"), o.Size)
	switch {
	case errors.Is(err, buckettest.ErrPastEnd):
		return &Error{Status: http.StatusRequestedRangeNotSatisfiable, Code: "InvalidRange", Message: "The requested range is not satisfiable"}
	case err != nil: // there is no valid range
		start, end = 0, o.Size
	default:
		end, status = min(end, o.Size), http.StatusPartialContent
	}
	header.Set("Content-Type", "binary/octet-stream")
	header.Set("ETag", o.ETag)
	header.Set("Last-Modified", o.Modified.UTC().Format(http.TimeFormat))
	header.Set("X-Amz-Server-Side-Encryption", "AES256")
	if o.StorageClass != "" {
		header.Set("X-Amz-Storage-Class", o.StorageClass)
	}
	if strings.EqualFold(c.Header.Get("X-Amz-Checksum-Mode"), "ENABLED") && status == http.StatusOK {
		o.addChecksums(header)
	}
	buckettest.WriteContent(w, c.Request, status, io.NewSectionReader(o.Content, 0, o.Size), start, end)
	return nil
}

func (o Object) addChecksums(header http.Header) {
	for algorithm, value := range o.Checksums {
		header.Set("X-Amz-Checksum-"+algorithm, value)
	}
	if o.ChecksumType != "" {
		header.Set("X-Amz-Checksum-Type", o.ChecksumType)
	}
}
