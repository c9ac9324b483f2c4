// Package s3test simulates Amazon S3 for tests. It supports the read side of the REST API: ListObjectsV2, HeadObject
// and GetObject.
//
// It behaves like S3 in everything that can cause errors in a client. It checks signatures (version 4) and session
// tokens. Buckets are in regions. Lists have pages and URL-encoded keys. Ranges, If-Match, checksums and error
// documents are as documented.
//
// A Server is an http.Handler. Tests run it in an httptest.Server.
package s3test

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Config configures a server.
type Config struct {
	// Regions has the regions of buckets. All others are in us-east-1.
	Regions map[string]string
	// Keys has the access keys by their ID.
	Keys map[string]buckettest.Key
	// Public has the buckets that everybody can list and read.
	Public []string
	// MaxKeys is the maximum number of objects on a page of a list. 0 means 1000, as in S3.
	MaxKeys int
	// Faults returns the fault of a request. It is called by many goroutines. nil means no faults.
	Faults func(*http.Request) buckettest.Fault
	// Now is the server's clock. nil means time.Now.
	Now func() time.Time
}

// Server has the buckets. It is safe for concurrent use.
type Server struct {
	buckettest.Buckets[Object]
	cfg Config
}

// New returns a server without buckets.
func New(cfg Config) *Server {
	cfg.MaxKeys = cmp.Or(cfg.MaxKeys, 1000)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Server{cfg: cfg}
}

// call is a parsed request.
type call struct {
	*http.Request
	bucket, key string
	path        string // decoded, as in the signature
	region      string // from the host name; "" if it has none
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id := buckettest.RequestID()
	w.Header().Set("Server", "AmazonS3")
	w.Header().Set("X-Amz-Request-Id", id)
	w.Header().Set("X-Amz-Id-2", "aWQ=")
	c, wrong := address(r)
	out, fault := s.Begin(w, r, c.bucket, c.key, s.cfg.Faults)
	if wrong == nil && fault.Status != 0 {
		maps.Copy(w.Header(), fault.Header)
		wrong = &Error{Status: fault.Status, Code: fault.Code, Message: cmp.Or(fault.Message, "injected fault"), Endpoint: fault.Endpoint}
	}
	if wrong == nil {
		wrong = s.checkRegion(w, c)
	}
	if wrong == nil {
		wrong = s.verify(c)
	}
	if wrong == nil {
		wrong = s.answer(out, c)
	}
	if wrong != nil {
		out.Counter = new(atomic.Int64) // the bytes of an error document do not count for the object
		wrong.write(out, r.Method, id)
	}
}

// address finds the bucket and the key. If the host is BUCKET.s3.REGION.amazonaws.com, the path is the key. Otherwise
// the path begins with the bucket.
func address(r *http.Request) (*call, *Error) {
	c := &call{Request: r}
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	path, err := url.PathUnescape(r.URL.EscapedPath())
	if err != nil {
		return c, &Error{Status: http.StatusBadRequest, Code: "InvalidURI", Message: "Couldn't parse the specified URI."}
	}
	c.path = path
	path = strings.TrimPrefix(path, "/")
	if name, ok := strings.CutSuffix(strings.TrimSuffix(host, ".cn"), ".amazonaws.com"); ok {
		parts := strings.Split(name, ".")
		at := slices.Index(parts, "s3")
		if at < 0 {
			return c, noBucket("")
		}
		c.region = cmp.Or(strings.Join(parts[at+1:], "."), "us-east-1")
		c.bucket, c.key = strings.Join(parts[:at], "."), path
	}
	if c.bucket == "" {
		c.bucket, c.key, _ = strings.Cut(path, "/")
	}
	return c, nil
}

func (s *Server) regionOf(bucket string) string { return cmp.Or(s.cfg.Regions[bucket], "us-east-1") }

// checkRegion returns an error if the request went to the endpoint of another region.
func (s *Server) checkRegion(w http.ResponseWriter, c *call) *Error {
	region := s.regionOf(c.bucket)
	if c.region == "" || c.region == region {
		return nil
	}
	w.Header().Set("X-Amz-Bucket-Region", region)
	return &Error{
		Status: http.StatusMovedPermanently, Code: "PermanentRedirect", Bucket: c.bucket, Endpoint: c.bucket + ".s3." + region + ".amazonaws.com",
		Message: "The bucket you are attempting to access must be addressed using the specified endpoint. Please send all future requests to this endpoint.",
	}
}

func (s *Server) answer(w http.ResponseWriter, c *call) *Error {
	switch buckettest.Operation(c.Request, c.key) {
	case buckettest.ListObjects:
		return s.list(w, c)
	case buckettest.GetObject, buckettest.HeadObject:
		return s.object(w, c)
	}
	return &Error{Status: http.StatusNotImplemented, Code: "NotImplemented", Message: buckettest.NotImplemented}
}
