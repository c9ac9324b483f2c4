package osstest

import (
	"errors"
	"net/http"
	"strconv"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// list answers ListObjectsV2.
func (s *Server) list(w http.ResponseWriter, c *call) *Error {
	query := c.URL.Query()
	limit := 100
	if value := query.Get("max-keys"); value != "" {
		n, err := strconv.Atoi(value)
		if err != nil || n < 1 || n > 1000 {
			return invalid("MaxKeys is not between 1 and 1000.")
		}
		limit = n
	}
	page, err := s.List(c.bucket, query, min(limit, s.cfg.MaxKeys), Object.listed)
	if errors.Is(err, buckettest.ErrNoBucket) {
		return noBucket()
	} else if err != nil {
		return invalid(err.Error())
	}
	if page.EncodingType == "url" { // unlike S3, OSS also escapes the tokens
		page.EscapeKeys(buckettest.Escape)
		page.ContinuationToken = buckettest.Escape(page.ContinuationToken)
		page.NextContinuationToken = buckettest.Escape(page.NextContinuationToken)
	}
	buckettest.WriteXML(w, http.StatusOK, page)
	return nil
}

func (o Object) listed() buckettest.Listed {
	return buckettest.Listed{
		LastModified: o.Modified.UTC().Format(buckettest.TimeFormat), ETag: o.ETag, Size: o.Size,
		Type: o.Type, StorageClass: o.StorageClass,
	}
}
