// Package osstest simulates Alibaba Cloud OSS for tests. It supports the read side of the REST API: ListObjectsV2,
// HeadObject and GetObject.
//
// It behaves like OSS in everything that can cause errors in a client. It checks signatures (versions 1 and 4) and
// STS tokens. Lists have pages and URL-encoded keys. Ranges, If-Match, ETag, CRC64 and error documents are as
// documented. Tests put objects into buckets, inject faults, and check how many bytes were sent.
//
// A Server is an http.Handler. Tests run it in an httptest.Server.
package osstest

import (
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Config configures a server. Keys are needed for any request to succeed.
type Config struct {
	// Region is a part of the host names, and of signatures of version 4. Empty means "cn-hangzhou".
	Region string
	// Keys has the access keys by their ID.
	Keys map[string]Key
	// MaxKeys is the maximum number of objects on a page of a list. 0 means 1000, as in OSS.
	MaxKeys int
	// Faults returns the fault of a request. It is called by many goroutines. nil means no faults.
	Faults func(*http.Request) Fault
	// Now is the server's clock. nil means time.Now.
	Now func() time.Time
}

// Key is an access key.
type Key = buckettest.Key

// Fault is the failure of one request.
type Fault = buckettest.Fault

// Operations that are counted.
const (
	ListObjects = buckettest.ListObjects
	HeadObject  = buckettest.HeadObject
	GetObject   = buckettest.GetObject
)

// Server has the buckets. It is safe for concurrent use.
type Server struct {
	buckettest.Buckets[Object]
	cfg Config
}

// New returns a server without buckets.
func New(cfg Config) *Server {
	if cfg.Region == "" {
		cfg.Region = "cn-hangzhou"
	}
	if cfg.MaxKeys == 0 {
		cfg.MaxKeys = 1000
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Server{cfg: cfg}
}

// call is a parsed request.
type call struct {
	*http.Request
	bucket, key string
	id          string
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{Request: r, id: buckettest.RequestID()}
	w.Header().Set("Server", "AliyunOSS")
	w.Header().Set("X-Oss-Request-Id", c.id)
	w.Header().Set("X-Oss-Server-Time", "1")
	var wrong *Error
	c.bucket, c.key, wrong = s.address(r)
	out, fault := s.Begin(w, r, c.bucket, c.key, s.cfg.Faults)
	if wrong == nil && fault.Status != 0 {
		maps.Copy(w.Header(), fault.Header)
		wrong = faultError(fault)
	}
	if wrong == nil {
		wrong = s.verify(c)
	}
	if wrong == nil {
		wrong = s.answer(out, c)
	}
	if wrong != nil {
		out.Counter = new(atomic.Int64) // the bytes of an error document do not count for the object
		wrong.write(out, c)
	}
}

// address finds the bucket and the key. If the host is an IP address, the path begins with the bucket. Otherwise the
// host name does.
func (s *Server) address(r *http.Request) (bucket, key string, wrong *Error) {
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	path := strings.TrimPrefix(r.URL.EscapedPath(), "/")
	if net.ParseIP(strings.Trim(host, "[]")) != nil {
		bucket, path, _ = strings.Cut(path, "/")
	} else {
		for _, suffix := range []string{".oss-" + s.cfg.Region + ".aliyuncs.com", ".oss-" + s.cfg.Region + "-internal.aliyuncs.com"} {
			if b, ok := strings.CutSuffix(host, suffix); ok {
				bucket = b
			}
		}
		if bucket == "" {
			return "", "", &Error{Status: http.StatusForbidden, Code: "SecondLevelDomainForbidden", Message: "The bucket you are attempting to access must be addressed using OSS third level domain."}
		}
	}
	key, err := url.PathUnescape(path)
	if err != nil {
		return bucket, "", invalid("The object name is not well encoded.")
	}
	return bucket, key, nil
}

func (s *Server) answer(w http.ResponseWriter, c *call) *Error {
	switch buckettest.Operation(c.Request, c.key) {
	case ListObjects:
		return s.list(w, c)
	case GetObject, HeadObject:
		return s.object(w, c)
	}
	return &Error{Status: http.StatusNotImplemented, Code: "NotImplemented", Message: buckettest.NotImplemented}
}
