package s3test

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// list answers ListObjectsV2.
func (s *Server) list(w http.ResponseWriter, c *call) *Error {
	query := c.URL.Query()
	limit := 1000
	if value := query.Get("max-keys"); value != "" {
		n, err := strconv.Atoi(value)
		if err != nil || n < 0 {
			return invalid("Provided max-keys not an integer or within integer range")
		}
		limit = min(limit, n)
	}
	page, err := s.List(c.bucket, query, min(limit, s.cfg.MaxKeys), Object.listed)
	if errors.Is(err, buckettest.ErrNoBucket) {
		return noBucket(c.bucket)
	} else if err != nil {
		return invalid(err.Error())
	}
	page.Namespace, page.MaxKeys = "http://s3.amazonaws.com/doc/2006-03-01/", limit
	if page.EncodingType == "url" { // S3 writes a space as a plus
		page.EscapeKeys(func(key string) string { return strings.ReplaceAll(url.QueryEscape(key), "%2F", "/") })
	}
	buckettest.WriteXML(w, http.StatusOK, page)
	return nil
}

func (o Object) listed() buckettest.Listed {
	return buckettest.Listed{
		LastModified: o.Modified.UTC().Format(buckettest.TimeFormat), ETag: o.ETag, Size: o.Size,
		StorageClass: cmp.Or(o.StorageClass, "STANDARD"),
	}
}
