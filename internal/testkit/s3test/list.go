package s3test

import (
	"encoding/base64"
	"encoding/xml"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// listing is the answer to ListObjectsV2.
type listing struct {
	XMLName               xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListBucketResult"`
	Name                  string
	Prefix                string
	StartAfter            string `xml:",omitempty"`
	ContinuationToken     string `xml:",omitempty"`
	NextContinuationToken string `xml:",omitempty"`
	KeyCount              int
	MaxKeys               int
	EncodingType          string `xml:",omitempty"`
	IsTruncated           bool
	Contents              []listed
}

type listed struct {
	Key          string
	LastModified string
	ETag         string
	Size         int64
	StorageClass string
}

// list answers ListObjectsV2. It does not support delimiters.
func (s *Server) list(w http.ResponseWriter, c *call) *Error {
	query := c.URL.Query()
	if query.Get("list-type") != "2" || query.Get("delimiter") != "" {
		return &Error{Status: http.StatusNotImplemented, Code: "NotImplemented", Message: "This stand-in lists by ListObjectsV2 without a delimiter."}
	}
	limit := 1000
	if value := query.Get("max-keys"); value != "" {
		n, err := strconv.Atoi(value)
		if err != nil || n < 0 {
			return invalid("Provided max-keys not an integer or within integer range")
		}
		limit = min(limit, n)
	}
	after := query.Get("start-after")
	if token := query.Get("continuation-token"); token != "" {
		raw, err := base64.StdEncoding.DecodeString(token)
		if err != nil {
			return invalid("The continuation token provided is incorrect")
		}
		after = string(raw)
	}
	encode := func(text string) string { return text }
	if query.Get("encoding-type") == "url" {
		encode = func(text string) string { // S3 writes a space as a plus
			return strings.ReplaceAll(url.QueryEscape(text), "%2F", "/")
		}
	}
	objects, more, known := s.Page(c.bucket, query.Get("prefix"), after, min(limit, s.cfg.MaxKeys))
	if !known {
		return noBucket(c.bucket)
	}
	page := listing{
		Name: c.bucket, Prefix: encode(query.Get("prefix")), StartAfter: encode(query.Get("start-after")), MaxKeys: limit,
		EncodingType: query.Get("encoding-type"), ContinuationToken: query.Get("continuation-token"),
		KeyCount: len(objects), IsTruncated: more,
	}
	if more && len(objects) > 0 {
		page.NextContinuationToken = base64.StdEncoding.EncodeToString([]byte(objects[len(objects)-1].Key))
	}
	for _, found := range objects {
		o := found.Object
		entry := listed{Key: encode(found.Key), LastModified: o.Modified.UTC().Format("2006-01-02T15:04:05.000Z"), ETag: o.ETag, Size: o.Size, StorageClass: "STANDARD"}
		if o.StorageClass != "" {
			entry.StorageClass = o.StorageClass
		}
		page.Contents = append(page.Contents, entry)
	}
	buckettest.WriteXML(w, http.StatusOK, page)
	return nil
}
