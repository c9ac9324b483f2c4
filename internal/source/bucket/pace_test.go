package bucket_test

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/oss"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/source/s3"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// troubledStore has the object m/f. Its first answers with a listing or with content have a fault.
type troubledStore struct {
	listing, content faults.Fault
	times            int64
	noRanges         bool
}

func (s troubledStore) handler(content []byte) http.HandlerFunc {
	var listings, reads atomic.Int64
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			if listings.Add(1) <= s.times {
				w = s.listing.Apply(w, r)
			}
			fmt.Fprintf(w, `<ListBucketResult><Contents><Key>m/f</Key><ETag>"e"</ETag><Size>%d</Size></Contents>%500s</ListBucketResult>`, len(content), "")
			return
		}
		if r.Method == http.MethodGet && reads.Add(1) <= s.times {
			w = s.content.Apply(w, r)
		}
		if s.noRanges {
			r.Header.Del("Range")
		}
		w.Header().Set("Etag", `"e"`)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}
}

// A slow connection is replaced although each request has a single try.
func TestSlowConnections(t *testing.T) {
	content := make([]byte, 3<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	cfg := bucket.Config{Bucket: "models", Path: "m", Options: remote.Options{Retry: retry.Policy{Tries: 1}}}
	const endpoint = "http://store.invalid"
	for kind, open := range map[string]func(http.RoundTripper) (*bucket.Source, error){
		"S3": func(via http.RoundTripper) (*bucket.Source, error) {
			return s3.New(s3.Config{Config: cfg, Endpoint: endpoint, Transport: via})
		},
		"OSS": func(via http.RoundTripper) (*bucket.Source, error) {
			return oss.New(oss.Config{Config: cfg, Endpoint: endpoint, Region: "r", Insecure: true, Transport: via})
		},
	} {
		for what, tc := range map[string]struct {
			store   troubledStore
			seconds float64 // at most
		}{
			"the content trickles":       {troubledStore{content: faults.Fault{At: 1 << 18, Rate: 1}, times: 2}, 31},
			"the listing trickles":       {troubledStore{listing: faults.Fault{Rate: 1}, times: 1}, 11},
			"a listing takes a minute":   {troubledStore{listing: faults.Fault{Rate: 10}, times: 99}, 300},
			"a slow link without ranges": {troubledStore{content: faults.Fault{Rate: 20 << 10}, times: 99, noRanges: true}, 165},
		} {
			t.Run(kind+"/"+what, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s, err := open(faults.Serve(t, tc.store.handler(content)).Transport())
					if err != nil {
						t.Fatal(err)
					}
					began := time.Now()
					if _, err := s.List(t.Context()); err != nil {
						t.Fatal(err)
					}
					var arrived atomic.Int64
					caller := readahead.Caller{Arrived: func(n int) { arrived.Add(int64(n)) }}
					file, err := s.Open(t.Context(), "f", 0, caller)
					if err != nil {
						t.Fatal(err)
					}
					defer file.Close()
					got, err := io.ReadAll(file)
					if err != nil || !bytes.Equal(got, content) || time.Since(began).Seconds() > tc.seconds {
						t.Errorf("%d bytes after %v: %v", len(got), time.Since(began), err)
					}
					if arrived.Load() != int64(len(content)) {
						t.Errorf("the caller was told of %d bytes", arrived.Load())
					}
				})
			})
		}
	}
}
